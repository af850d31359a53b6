import gc

import pytest

from informer import Added, Change, Deleted, Item, KubeObject, Page, Quarantined, Removed, Updated
from tests.support import bad, obj

OLD, NEW = obj("a", 1), obj("a", 2)
CHANGES: list[Change[KubeObject]] = [
    Added(NEW, True),
    Updated(OLD, NEW, False),
    Removed(OLD, False),
    Quarantined(OLD, bad(obj("a", 3)).entry),
]


@pytest.mark.parametrize("change", CHANGES[:3], ids=lambda change: type(change).__name__)
def test_python_gc_skips_informer_events_that_carry_raw_objects(change: Change[KubeObject]):
    """When an informer event carries only immutable, undecoded Kubernetes objects (`KubeObject`), Python's cyclic
    garbage collector should not track the event. It cannot be part of a reference cycle, so scanning it would waste
    time.
    """
    assert not gc.is_tracked(change)


def test_python_gc_tracks_an_event_that_holds_a_users_object():
    """When an informer's `Added` event and an instance of a user's class refer to each other, Python's garbage
    collector should track the event. Otherwise that reference cycle would leak.
    """

    class Decoded:
        change: object

    value = Decoded()
    value.change = Added(value, True)
    assert gc.is_tracked(value.change)


@pytest.mark.parametrize("change", CHANGES, ids=lambda change: type(change).__name__)
def test_change_is_an_immutable_value(change: Change[KubeObject]):
    """When an event such as Added or Updated is created, it should support positional `match` patterns, compare by its
    fields and be immutable.
    """
    match change:
        case Added(new, initial):
            assert (new, initial) == (NEW, True)
        case Updated(old, new, resync):
            assert (old, new, resync) == (OLD, NEW, False)
        case Removed(last, unknown):
            assert (last, unknown) == (OLD, False)
        case Quarantined(before, entry):
            assert (before, entry.key) == (OLD, "ns/a")
    fields = [getattr(change, name) for name in type(change).__match_args__]
    assert change == type(change)(*fields)
    assert repr(change).startswith(f"{type(change).__name__}({type(change).__match_args__[0]}=")
    with pytest.raises(AttributeError):
        setattr(change, type(change).__match_args__[0], None)


@pytest.mark.parametrize("cls", [Added, Updated, Removed, Quarantined, Item, Deleted, Page])
def test_frozen_generic_class_declares_its_covariance(cls):
    """When a frozen class carries an object, it should declare that it is covariant, because mypy or Pyright would infer
    that it is not, and reject a handler of `Change[object]`.
    """
    (parameter,) = cls.__parameters__
    assert parameter.__covariant__
