"""Which part of `controller/writes` may import which."""

from tests.test_imports import imported_modules, modules

PREFIX = "informer.controller._writes."

# From the ground up. A folder or module may import from the rows above its own, and a folder also from itself.
LAYERS = [
    ["__init__", "conditions", "event_delivery", "managed_fields"],
    ["events"],
    ["noop", "send"],
    ["record", "states"],
    ["calls", "event_subject"],
    ["reconcile_writer"],
    ["encode", "migration", "ownership"],
    ["verb"],
    ["pipeline", "verbs"],
]
ROW = {name: number for number, row in enumerate(LAYERS) for name in row}


def part(module):
    return module.removeprefix(PREFIX).partition(".")[0]


def test_every_module_is_assigned_to_a_layer():
    """When a module or subpackage exists in `controller/writes`, it should appear in LAYERS, this file's table of the
    allowed import order. The table should list nothing else.
    """
    assert {part(module) for module in modules("informer") if module.startswith(PREFIX)} == ROW.keys()


def test_imports_point_one_way():
    """When one module or subpackage of `controller/writes` imports another, the import should go from higher-level to
    lower-level code. The `LAYERS` list in this file defines the levels.
    """
    imports = {
        (part(module), part(other))
        for module, others in imported_modules("informer").items()
        for other in others
        if module.startswith(PREFIX) and other.startswith(PREFIX)
    }
    assert ("pipeline", "verb") in imports
    assert [(one, other) for one, other in imports if one != other and ROW[other] >= ROW[one]] == []
