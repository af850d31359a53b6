"""Generated classes are read as their own library reads them, and written back without loss.

`INFORMER_FAULT_EXAMPLES` asks for more classes.
"""

import copy
import functools
import json
import operator
import os
import random
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest

from informer import KubeObject
from informer._core.invalid.problems import Path
from informer._models.read.reader import Reader
from informer.controller._writes.encode.instances import InstanceWriter, ReconciledModel, StoredObject
from informer.testing._apiserver.patches import merge_patch
from tests.models.classes import LIBRARIES, Classes
from tests.models.reading import THINGS

EXAMPLES = int(os.environ.get("INFORMER_FAULT_EXAMPLES", "20"))
METADATA = {"name": "a", "namespace": "shop", "uid": "u"}


def stored(spec: Any) -> KubeObject:
    return KubeObject.parse(json.dumps({"metadata": METADATA, "spec": spec}).encode())


def written(reader: Reader[Any], obj: KubeObject, spec: Any, *, applies: bool = False) -> Any:
    """Return the spec that an edit of that object stores, or that an apply sends."""
    writer = SimpleNamespace(api=None, informers=list, readers={}, warn_once=lambda *_: None)
    maker = InstanceWriter(
        writer, ReconciledModel(THINGS, obj, reader, None), THINGS, applies, lambda _: StoredObject(obj, True)
    )
    if applies:
        return maker.encode({"metadata": METADATA, "spec": spec})["spec"]
    return maker.encode_edited(reader.model(spec=spec), maker.snapshot(reader.read(obj)), obj)["spec"]


def changed(value: Any, path: Path, new: Any) -> Any:
    whole = copy.deepcopy(value)
    functools.reduce(operator.getitem, path[:-1], whole)[path[-1]] = new
    return whole


def differences(one: Any, other: Any, path: Path = ()) -> Iterator[Path]:
    if isinstance(one, dict) and isinstance(other, dict):
        for key in {*one, *other}:
            yield from differences(one.get(key, ...), other.get(key, ...), (*path, key))
    elif isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
        for n, pair in enumerate(zip(one, other, strict=True)):
            yield from differences(*pair, (*path, n))
    elif one != other:
        yield path


@pytest.mark.long
@pytest.mark.parametrize("library", LIBRARIES)
def test_random_classes_decode_and_round_trip_without_loss(library: str) -> None:
    """When an object is decoded into a typed class and one field is changed, an edit or an apply should change only
    that field. It may instead refuse to guess which stored list item a changed copy continues.
    """
    changes = 0
    for seed in range(EXAMPLES):
        rng = random.Random(f"{library} {seed}")
        classes = Classes(rng, library)
        kind = classes.cls(3)
        model = classes._decorated("Thing", (), {"__annotations__": {"spec": kind.hint}, "__module__": __name__}, {})
        reader = Reader(model, THINGS)
        for sample in [kind.sample(rng) for _ in range(4)]:
            obj, case = stored(sample.json), (seed, sample.json)
            for _ in range(2):  # with new keys, and with known ones
                assert reader.read(obj).spec == classes.read(kind, sample.json), case
            spec = reader.read(obj).spec
            assert written(reader, obj, spec) == sample.json, case
            applied = written(reader, obj, spec, applies=True)
            assert merge_patch(sample.json, applied) == sample.json, case
            assert {*sample.json} - {*applied} <= {"unknown", *(k for k in sample.json if sample.json[k] is None)}, case
            for path, others in rng.sample(sample.leaves, min(3, len(sample.leaves))):
                wanted = classes.read(kind, changed(sample.json, path, rng.choice(others)))
                try:
                    edited = written(reader, obj, wanted)
                    applied = merge_patch(sample.json, written(reader, obj, wanted, applies=True))
                except ValueError as error:
                    if "is a changed copy" in str(error) and any(isinstance(step, int) for step in path[:-1]):
                        continue
                    raise
                for after in (edited, applied):
                    assert classes.read(kind, after) == wanted, (*case, path)
                    # The other values of its list may get the spelling of the class.
                    place = path[:-1] if isinstance(path[-1], int) else path
                    assert {one[: len(place)] for one in differences(sample.json, after)} == {place}, (*case, path)
                changes += 1
    assert changes > 4 * EXAMPLES
