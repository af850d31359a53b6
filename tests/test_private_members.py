"""A member with an underscore is private to the folder of its class."""

import ast
from collections import defaultdict
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent
OF_THE_STANDARD_LIBRARY = {"_replace", "_name"}  # of a named tuple, and of the special forms in `typing`


def relevant_nodes(source):
    return [node for node in ast.walk(ast.parse(source)) if type(node) in {ast.Attribute, ast.Call, ast.ClassDef}]


def defined(nodes):
    """Yield the members that the classes of a module declare, or assign through `self`."""
    for node in nodes:
        match node:
            case ast.Attribute(ast.Name("self"), name, ast.Store()):
                yield name
            case ast.ClassDef(body=body):
                for statement in body:
                    match statement:
                        case ast.FunctionDef(name) | ast.AsyncFunctionDef(name):
                            yield name
                        case ast.AnnAssign(ast.Name(name)) | ast.Assign([ast.Name(name)]):
                            yield name


def used(nodes):
    """Yield the private members that a module uses, also by a string."""
    for node in nodes:
        match node:
            case ast.Attribute(attr=name) | ast.Call(
                ast.Name("getattr" | "hasattr" | "setattr"), [_, ast.Constant(str(name)), *_]
            ) if name.startswith("_") and not name.startswith("__") and name not in OF_THE_STANDARD_LIBRARY:
                yield name


def uses_across_folders(sources):
    """Return each use of a private name that only other folders define. `sources` has the code for each path."""
    modules = {Path(path): relevant_nodes(source) for path, source in sources.items()}
    folders = defaultdict(set)
    for path, nodes in modules.items():
        for name in defined(nodes):
            folders[name].add(path.parent.parts[:2])
    return [
        f"{path.as_posix()} uses {name}"
        for path, nodes in modules.items()
        for name in used(nodes)
        if name in folders and path.parent.parts[:2] not in folders[name]
    ]


def test_no_folder_uses_the_private_members_of_another():
    """When a module of the library uses a private member, it should be a member of a class in the same folder."""
    files = [file for package in ("informer", "eviction") for file in (ROOT / package).rglob("*.py")]
    assert uses_across_folders({file.relative_to(ROOT): file.read_text() for file in files}) == []


@pytest.mark.parametrize("use", ["box._size", "box._size = 1", "getattr(box, '_size', 0)", "super()._size"])
def test_use_is_found_only_in_another_folder(use):
    """When two folders use the private member of a class, the search should report only the one without that class."""
    owner = "class Box:\n  def __init__(self):\n    self._size = 0"
    sources = {"top/own/box.py": owner, "top/own/inner/user.py": use, "top/other/user.py": use}
    assert uses_across_folders(sources) == ["top/other/user.py uses _size"]
