"""A decode error leads to the wrongly typed field of a realistic object, and never to a valid field."""

import copy
import json
import random
from collections.abc import Iterator
from typing import Any

import pytest

from informer import ApiListerWatcher, Resource
from informer._cli.diagnosis import decoders
from informer._cli.diagnosis.evidence import About
from informer._cli.diagnosis.survey import Survey, diagnose
from informer._core.invalid.problems import Path
from informer.testing import FakeApiServer
from tests.docs.pages import ROOT

WORKLOADS = Resource("example.test", "v1", "workloads", kind="Workload")
POD = json.loads((ROOT / "tests" / "bench" / "pod.json").read_text())
GOOD = {"spec": POD["spec"], "status": POD["status"]}
MAPS = {"limits", "requests"}
# For each type: what Go calls such a value, and a field that wants one.
TYPES = {
    str: ("string", "string"),
    int: ("number", "int32"),
    bool: ("bool", "bool"),
    list: ("array", "[]v1.Item"),
    dict: ("object", "v1.Part"),
}


def values(tree: Any, path: Path = ()) -> Iterator[tuple[Path, Any]]:
    for key, value in tree.items() if isinstance(tree, dict) else enumerate(tree) if isinstance(tree, list) else ():
        yield (*path, key), value
        yield from values(value, (*path, key))


@pytest.mark.long
@pytest.mark.parametrize("form", ["struct field Part.items.{trail}", "struct field Part.{last}", "value"])
async def test_wrongly_typed_field_is_found_without_false_positives(form: str) -> None:
    """When `diagnose` searches a cluster for the cause of a Go unmarshal error, its findings should include the field
    that has the wrong JSON type. No other field should be declared invalid.
    """
    chance = random.Random(form)
    async with FakeApiServer([WORKLOADS]) as server, server.api_client() as api:

        async def search(line: str) -> list[set[tuple[str, Path]]]:
            survey = Survey(decoders.read(line), About.THIS_KIND, WORKLOADS, {})
            found = await diagnose(ApiListerWatcher(api, WORKLOADS), [survey], 10)
            lists = (found.report.bad, found.possible)
            return [{(one.name, problem.path) for one in entries for problem in one.problems} for entries in lists]

        for name in ("a", "b"):
            server.create(WORKLOADS, {"metadata": {"name": name, "namespace": "n"}, **GOOD})
        for path, right in chance.sample([one for one in values(GOOD) if len(one[0]) > 1 and one[1] is not None], 30):
            wrong = chance.choice([one for one in ("x", 5, True, ["x"], {"a": "b"}) if type(one) is not type(right)])
            names = [key for n, key in enumerate(path) if isinstance(key, str) and path[n - 1] not in MAPS]
            place = form.format(trail=".".join(names), last=names[-1])
            line = f"json: cannot unmarshal {TYPES[type(wrong)][0]} into Go {place} of type {TYPES[type(right)][1]}"
            spoilt = holder = copy.deepcopy(GOOD)
            for key in path[:-1]:
                holder = holder[key]
            holder[path[-1]] = wrong
            server.create(WORKLOADS, {"metadata": {"name": "bad", "namespace": "n"}, **spoilt})
            bad, possible = await search(line)
            assert bad <= {("bad", path)}, line
            assert ("bad", path) in (bad if "{trail}" in form else bad | possible), line
            server.delete(WORKLOADS, "bad", namespace="n")
            assert not (await search(line))[0], line
