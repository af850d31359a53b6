"""Searches one resource for the cause of an error, using ordinary scans.

1. During a first scan, a `Survey` collects the suspect fields and a sample of objects.
2. `Survey.judge` gives each field a verdict.
3. `diagnose` scans the collected objects again to report the values in the invalid and the doubtful fields. If more
   objects are invalid than were collected, it lists the resource again instead.
"""

import random
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Any

from attrs import Factory, define, frozen

from informer._cli.diagnosis.clues import Clues
from informer._cli.diagnosis.evidence import About, Evidence
from informer._cli.diagnosis.findings import DOUBTS, Finding, Verdict
from informer._cli.diagnosis.suspects import Stance, SuspectField, Suspects, Trail, schema_of, values_at
from informer._codec.field_search import Found
from informer._codec.fields import Steps
from informer._core.invalid.problems import Path, Problem
from informer._core.invalid.quarantined import QuarantinedObject
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._core.structural_schema import Schema
from informer._degraded.scan import ScanReport, scan
from informer._listerwatcher.protocol import Item, ListerWatcher, ListOptions, Page, WatchOptions
from informer.checks._by_name import CheckOption

# With these limits, the search for one error keeps fewer objects in memory than one LIST page of 500.
_SAMPLE = 100
_EXAMPLES = 20  # Per suspect field.
_KEPT = 300
_SAMPLE_BYTES = 8 << 20
_PLACES = 2000


@define
class _Examples:
    """The first objects with a suspect value in one field, and those values. `more` is true if others were dropped."""

    objects: dict[str, KubeObject] = Factory(dict)
    values: set[bytes] = Factory(set)
    more: bool = False


class Survey:
    """The search for one error in one resource.

    It is used as a check that reports no problems, but records what `judge` needs in bounded memory.

    Attributes:
        findings: The findings other than `GOOD`, filled in by `judge`.
        overflowed: Whether there were too many suspect fields to record them all.
    """

    def __init__(self, clues: Clues, about: About, resource: Resource, schema: Schema) -> None:
        self._suspects = Suspects(clues, schema)
        self._about, self._resource = about, resource
        self._places: dict[SuspectField, _Examples] = {}
        self._kept: set[str] = set()
        self._sample: list[KubeObject] = []
        self._seen = 0
        self._random = random.Random(0)
        self._missing = _where_missing(clues, schema) if clues.fault == "required" else None
        self.findings: dict[SuspectField, Finding] = {}
        self.overflowed = False

    def __call__(self, obj: KubeObject, /) -> Iterable[Problem]:
        """Record the suspect values of an object, and possibly add the object to the sample."""
        self._offer(obj)
        self._collect(obj)
        return ()

    def judge(self) -> None:
        """Give each suspect field a verdict. Call this after all objects have been seen."""
        # Recheck the sample for a missing field, because later objects may have revealed more paths at which it occurs.
        for obj in self._sample if self._missing is not None else ():
            self._collect(obj)
        evidence = Evidence(self._suspects, self._resource, self._about, [obj.raw for obj in self._sample])
        for place, examples in self._places.items():
            finding = evidence.judge(place, [obj.raw for obj in examples.objects.values()], examples.values)
            if finding.verdict is not Verdict.GOOD:
                self.findings[place] = finding

    def misses_an_unknown_field(self) -> bool:
        """Return whether the error is about a missing field that neither the schema nor a sampled object has."""
        if self._missing is None:
            return False
        clues, schema = self._suspects.clues, self._suspects.schema
        if not _has_whole_path(clues):
            return not self._missing  # It has the paths at which the schema or an object has the field.
        has_it = any(found.raw for obj in self._sample for found in values_at(obj.raw, clues.trail))
        return not has_it and not schema_of(schema, clues.trail)

    def examples(self, verdicts: Container[Verdict]) -> Sequence[_Examples]:
        """Return the recorded objects of each field that has one of these verdicts."""
        return [self._places[place] for place, finding in self.findings.items() if finding.verdict in verdicts]

    def in_doubt(self) -> Iterator[tuple[Finding, _Examples]]:
        """Yield the findings that are reported as possible, with their recorded objects."""
        return ((one, self._places[place]) for place, one in self.findings.items() if one.verdict in DOUBTS)

    def problems(self, obj: KubeObject, verdicts: Container[Verdict]) -> Iterator[Problem]:
        """Yield an object's problems in the fields that have one of these verdicts."""
        named: set[Path] = set()
        for place, found in self._find(obj.raw):  # Parents come first, so their children can be skipped.
            finding = self.findings.get(place)
            if (
                finding
                and finding.verdict in verdicts
                and named.isdisjoint(found.path[:n] for n in range(len(found.path)))
            ):
                named.add(found.path)
                yield finding.problem(found)

    def _find(self, raw: bytes) -> Iterator[tuple[SuspectField, Found]]:
        if self._missing is None:
            return self._suspects.find(raw)
        clues = self._suspects.clues
        trail = Trail.EXACT if _has_whole_path(clues) else Trail.NONE
        missing = {b"", b"null"} if clues.found == "null" else {b""}  # Kotlin reports a null as missing, too.
        return (
            (SuspectField(steps, trail, stance), found)
            for steps, stance in self._missing.items()
            for found in values_at(raw, steps, absent=True)
            if found.raw in missing
        )

    def _offer(self, obj: KubeObject) -> None:
        """Keep a random sample of the objects that may have the field, using reservoir sampling.

        If the error is about a missing field and lacks its whole path, also note where sampled objects have that
        field.
        """
        slot = self._seen if self._seen < _SAMPLE else int(self._random.random() * (self._seen + 1))
        if slot >= _SAMPLE:
            self._seen += 1
        elif self._missing is not None or self._suspects.is_peer(obj.raw):
            self._seen += 1
            self._sample[slot : slot + 1] = [obj]
            while len(self._sample) > 2 and sum(len(one.raw) for one in self._sample) > _SAMPLE_BYTES:
                del self._sample[0]
            if self._missing is None or _has_whole_path(self._suspects.clues):
                return
            if len(self._missing) < _EXAMPLES:
                self._missing = dict.fromkeys(self._suspects.places_of_name(obj.raw), Stance.SILENT) | self._missing

    def _collect(self, obj: KubeObject) -> None:
        for place, found in self._find(obj.raw):
            examples = self._places.get(place)
            if examples is None:
                of_type = not self._suspects.clues.of_text and found.raw != b"null"
                if place.stance is Stance.ASKS and place.trail is not Trail.EXACT and of_type:
                    continue  # The schema requires this type, so the verdict would be GOOD in any case.
                if len(self._places) >= _PLACES:
                    self.overflowed = True
                    continue
                examples = self._places[place] = _Examples()
            if obj.key in examples.objects:
                continue
            if len(examples.objects) < _EXAMPLES and (len(self._kept) < _KEPT or obj.key in self._kept):
                self._kept.add(obj.key)
                examples.objects[obj.key] = obj
                examples.values.add(found.raw)
            else:
                examples.more = True


def _has_whole_path(clues: Clues) -> bool:
    return clues.complete and clues.trail[0] in {"spec", "status"}


def _where_missing(clues: Clues, schema: Schema) -> dict[Steps, Stance]:
    """Return the paths at which to look for a missing field, as far as the error and the schema tell."""
    declared = dict(_required(schema, str(clues.trail[-1])))
    if not _has_whole_path(clues):
        return declared
    on_path = {steps: stance for steps, stance in declared.items() if _is_prefix(steps, clues.trail)}
    if not any(len(steps) == len(clues.trail) for steps in on_path):
        on_path[clues.trail] = Stance.SILENT
    return on_path


def _is_prefix(steps: Steps, trail: Steps) -> bool:
    return len(steps) <= len(trail) and all(step in {None, name} for step, name in zip(steps, trail, strict=False))


def _required(schema: Schema, name: str, steps: Steps = ()) -> Iterator[tuple[Steps, Stance]]:
    """Yield the paths at which a schema declares the field `name`, and its required parents if it is required too."""
    for step, part in [*schema.get("properties", {}).items(), (None, schema_of(schema, (None,)))]:
        required = step in schema.get("required", ())
        below = dict(_required(part, name, (*steps, step))) if part else {}
        yield from below.items()
        needed = any(len(path) == len(steps) + 2 and stance is Stance.REFUSES for path, stance in below.items())
        if step == name or (required and needed):
            yield (*steps, step), Stance.REFUSES if required else Stance.SILENT


@frozen
class Diagnosis:
    """The result of the search in one resource.

    Attributes:
        resource: The resource that was searched.
        report: The invalid objects and the counts, as in any scan.
        possible: The objects that match an error but are not certain to cause it. Invalid objects are excluded.
        incomplete: Whether there may be more possible objects than were recorded.
        options: The `--check` options that find the invalid objects again.
        doubts: The findings that led to `possible`.
    """

    resource: Resource
    report: ScanReport
    possible: Sequence[QuarantinedObject]
    incomplete: bool
    options: Sequence[CheckOption]
    doubts: Sequence[Finding]


async def diagnose(
    source: ListerWatcher[KubeObject], surveys: Sequence[Survey], request_timeout: float, page_size: int | None = None
) -> Diagnosis:
    """Search a resource. It is listed once, and a second time only if more objects are invalid than were recorded.

    Raises:
        ApiError: A LIST request failed.
    """
    whole = await scan(source, checks=surveys, request_timeout=request_timeout, page_size=page_size)
    for survey in surveys:
        survey.judge()

    async def having(verdicts: Container[Verdict]) -> Sequence[QuarantinedObject]:
        kept = [examples for survey in surveys for examples in survey.examples(verdicts)]
        again = Verdict.BAD in verdicts and any(examples.more for examples in kept)
        objects = {key: obj for examples in kept for key, obj in examples.objects.items()}
        report = await scan(
            source if again else _Kept(source.resource, objects),
            checks=[lambda obj: [problem for survey in surveys for problem in survey.problems(obj, verdicts)]],
            request_timeout=request_timeout,
            page_size=page_size,
        )
        return report.bad

    bad = {entry.key: entry for entry in [*whole.bad, *await having({Verdict.BAD})]}
    findings = [finding for survey in surveys for finding in survey.findings.values()]
    options = {tuple(one.option.arguments): one.option for one in findings if one.verdict is Verdict.BAD and one.option}
    return Diagnosis(
        source.resource,
        ScanReport(whole.checked, tuple(bad.values()), whole.unidentifiable),
        [entry for entry in await having(DOUBTS) if entry.key not in bad],
        any(survey.overflowed or any(one.more for one in survey.examples(DOUBTS)) for survey in surveys),
        [*options.values()],
        [
            finding
            for survey in surveys
            for finding, examples in survey.in_doubt()
            if not examples.objects.keys() <= bad.keys()
        ],
    )


@frozen
class _Kept:
    """A source that lists objects from memory, so that `scan` can check them again without a request."""

    resource: Resource
    _objects: Mapping[str, KubeObject]

    async def list(self, _options: ListOptions, /) -> Page[KubeObject]:
        return Page(
            [Item(key, obj.uid, obj.resource_version, {}, obj) for key, obj in sorted(self._objects.items())], ""
        )

    def watch(self, _options: WatchOptions, /) -> AbstractAsyncContextManager[Any]:
        raise NotImplementedError("a scan only lists")
