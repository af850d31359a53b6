"""Work and memory grow no faster than the job. The tests count executed lines and bytes, and never time."""

import json
import logging
import sys
from collections.abc import Iterator
from contextlib import nullcontext
from typing import Any
from unittest import mock

import pytest

from informer import load_manifests
from informer._codec import brackets, fields, kube_yaml, metadata
from informer.controller._writes import managed_fields
from informer.controller._writes.states import reads
from tests.bench import growth_cases as jobs
from tests.bench import growth_rejections as rejections
from tests.bench.growth import PeakMemory, line


@pytest.fixture(autouse=True)
def _no_logs() -> Iterator[None]:
    """Disable logging, because pytest would keep every record in memory."""
    logging.disable()
    yield
    logging.disable(logging.NOTSET)


class Lines:
    """Counts the lines of Python that a block executes. Each iteration of a loop or comprehension counts."""

    value = 0

    def __enter__(self) -> None:
        self._before = sys.gettrace()
        sys.settrace(self._count)

    def __exit__(self, *_: object) -> None:
        sys.settrace(self._before)

    def _count(self, *_: object) -> Any:
        self.value += 1
        return self._count


async def cost(job: jobs.Job, size: int, meter: Lines | PeakMemory) -> float:
    await job(size, meter)
    return meter.value


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize(
    "job",
    [
        jobs.schema_pattern,
        jobs.schema_branches,
        jobs.schema_defaults,
        jobs.schema_passwords,
        jobs.last_duration_invalid,
        jobs.duration_of_many_terms,
        jobs.invalid_items_with_model,
        jobs.invalid_items_with_pydantic,
        jobs.invalid_items_with_pydantic_model,
        jobs.valid_objects,
        jobs.invalid_objects,
        jobs.writes_beside_a_deep_field,
        jobs.delete_of_all_listed,
        jobs.shared_label_change,
        jobs.shared_apply_without_marker,
        jobs.waits_for_versions,
        jobs.withheld_by_namespace,
        jobs.index_lookups,
        jobs.health_of_namespaces,
        jobs.errors_of_failed_nodes,
        jobs.pdb_verdicts,
        jobs.pdbs_that_open,
        rejections.rejected_keys,
        rejections.rejected_unclosed_string,
        rejections.rejected_brackets,
        rejections.rejected_diff,
        rejections.rejection_of_many_strings,
        rejections.rejection_repeating_strings,
    ],
)
async def test_work_is_linear(job: jobs.Job) -> None:
    """When a job is ten times as large, it should execute at most eleven times as many lines."""
    await cost(job, 10, Lines())  # the first run also imports modules and fills caches
    small, large = await cost(job, 10, Lines()), await cost(job, 100, Lines())
    assert 0 < large <= 11 * small


@pytest.mark.parametrize("job", [jobs.invalid_items_with_model, jobs.invalid_items_with_pydantic])
async def test_list_of_invalid_items_is_not_parsed_for_each(job: jobs.Job) -> None:
    """When a list has 200 invalid items of 14 bytes, finding their values should parse the object only a few times."""
    with mock.patch.object(fields, "_split", wraps=fields._split) as split:
        await job(200, nullcontext())
    assert 0 < sum(len(call.args[0]) for call in split.call_args_list) < 10 * 200 * 14


@pytest.mark.parametrize("job", [jobs.delete_of_one_listed, jobs.list_patch_of_one_listed])
async def test_write_records_only_its_own_listed_object(job: jobs.Job) -> None:
    """When a reconcile lists 100 pods and then writes one, it should make no record for any of the others."""
    with mock.patch.object(reads, "Read", wraps=reads.Read) as read:
        await job(100, nullcontext())
    assert {call.args[0].name for call in read.call_args_list} <= {"a", "p0"}


@pytest.mark.long
@pytest.mark.parametrize("job", [jobs.shared_label_change, jobs.shared_apply_without_marker])
async def test_managed_fields_are_not_parsed_for_each_parent(job: jobs.Job) -> None:
    """When a shared object has ten times as many parents, an apply should not parse `managedFields` more often."""

    async def parses(parents: int) -> int:
        with mock.patch.object(managed_fields, "entries", wraps=managed_fields.entries) as entries:
            await job(parents, nullcontext())
        return entries.call_count

    assert 0 < await parses(100) <= await parses(10)


async def test_users_label_is_refused_beside_many_parents() -> None:
    """When a user owns a label that 100 parents have in common, a shared apply that changes it should raise."""
    with pytest.raises(ValueError, match="may only add fields"):
        await jobs.apply_beside_parents(100, nullcontext(), "new", users_label="version")


def test_opening_brackets_are_scanned_in_bulk() -> None:
    """When a list item starts with 64 kB of opening brackets, the scanner should not take a step for each."""
    lines = Lines()
    with lines:
        assert not brackets.Scanner().find_end(bytearray(b"[{" * 32_000), 64_000)
    assert lines.value < 100


async def test_pdb_selector_does_not_search_its_values() -> None:
    """When a PDB's selector has a set of 1,000 values, a verdict should not compare the pod's label with each."""
    comparisons = []

    class Label(str):
        __slots__ = ()
        __hash__ = str.__hash__

        def __eq__(self, other: object) -> bool:
            comparisons.append(other)
            return super().__eq__(other)

    pod_of = jobs.pod_of
    with mock.patch.object(jobs, "pod_of", lambda app: pod_of(Label(app))):
        await jobs.pdb_selector_values(1000, Lines())
    assert 1000 <= len(comparisons) <= 5000


@pytest.mark.long
async def test_memory_behind_a_stuck_consumer_is_bounded() -> None:
    """When 6 MB of invalid objects are created and deleted behind a stuck consumer, the informer should keep little
    more than `max_bytes`, which is 0.2 MB.
    """
    assert await cost(jobs.deleted_invalid_objects, 300, PeakMemory()) < 1


async def test_large_label_sets_are_not_kept() -> None:
    """When one of an object's 2,000 labels keeps changing, the earlier sets of labels should be freed."""
    assert await cost(jobs.updates_of_one_label, 20, PeakMemory()) < 1


def test_shared_label_sets_are_limited_in_bytes() -> None:
    """When objects have 4 MB of different small label sets, at most 1 MiB of them should be kept for sharing, and equal
    sets should still be shared.
    """
    for number in range(1000):
        raw = b'{"metadata":{"labels":{"a":"%4000d"}}}' % number
        first, second = metadata.read_head(raw), metadata.read_head(raw)
        assert first is not None
        assert second is not None
        assert first.labels is second.labels
    assert sum(map(len, metadata._label_sets)) <= 1 << 20


def test_json_documents_are_read_without_copying_the_rest() -> None:
    """When a file has 1,000 JSON documents, the parser should get one string for all of them, and no copies."""
    with mock.patch.object(
        json.JSONDecoder, "raw_decode", autospec=True, side_effect=json.JSONDecoder.raw_decode
    ) as spy:
        assert kube_yaml.load_all("{} " * 1000) == [{}] * 1000
    texts = {id(call.args[1]): call.args[1] for call in spy.call_args_list}
    assert sum(map(len, texts.values())) == 3000


@pytest.mark.parametrize("load", [kube_yaml.load, load_manifests])
def test_long_fraction_takes_as_much_memory_as_a_word(load: Any) -> None:
    """When a YAML scalar is a dot and 200,000 digits, loading it should take at most twice the memory of a word."""

    def peak(first: str) -> float:
        text, meter = f"apiVersion: v1\nkind: A\nx: {first}{'1' * 200_000}", PeakMemory()
        with meter:
            load(text)
        return meter.value

    peak("a")
    assert peak(".") <= 2 * peak("a")


@pytest.mark.parametrize("name", ["pdb_verdicts", "yaml_fraction"])
def test_benchmark_prints_a_ratio(name: str) -> None:
    """When the benchmark measures a job's time or memory, its line should end with a positive ratio."""
    assert float(line(name).split()[-1]) > 0
