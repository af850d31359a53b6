"""`python -m tests.bench.growth [JOB ...]`: the cost of each job at its usual size and at ten times that.

A ratio of 10 is linear growth, and 100 is quadratic. A job that is stopped by a limit has a ratio near 1.
"""

import argparse
import gc
import logging
import time
import tracemalloc
from typing import NamedTuple

import pytest

from informer.testing import run
from tests.bench import growth_cases as jobs
from tests.bench import growth_decoders as decoders
from tests.bench import growth_models as models
from tests.bench import growth_rejections as rejections
from tests.bench import growth_writes as writes


class CpuTime:
    """Measures the CPU time of a block, without the garbage collector, whose pauses depend on the whole process."""

    unit = "ms"
    value = 0.0

    def __enter__(self) -> None:
        gc.disable()
        self._began = time.process_time()

    def __exit__(self, *_: object) -> None:
        self.value = (time.process_time() - self._began) * 1e3
        gc.enable()


class PeakMemory:
    """Measures the most memory that a block has allocated at any time."""

    unit = "MB"
    value = 0.0

    def __enter__(self) -> None:
        tracemalloc.start()

    def __exit__(self, *_: object) -> None:
        self.value = tracemalloc.get_traced_memory()[1] / 1e6
        tracemalloc.stop()


class Case(NamedTuple):
    job: jobs.Job
    usual_size: int
    meter: type[CpuTime | PeakMemory] = CpuTime

    def cost(self, size: int) -> float:
        meter = self.meter()
        run(self.job(size, meter))
        return meter.value


CASES = {
    case.job.__name__: case
    for case in (
        Case(jobs.schema_pattern, 10_000),
        Case(jobs.schema_duration, 10_000),
        Case(jobs.schema_pattern_states, 150_000),
        Case(jobs.schema_branches, 50_000),
        Case(jobs.schema_defaults, 50_000),
        Case(jobs.schema_passwords, 75_000),
        Case(jobs.last_duration_invalid, 16_000),
        Case(jobs.many_checks_of_empty_items, 37_000),
        Case(jobs.many_checks_of_different_items, 10_000),
        Case(jobs.duration_of_many_terms, 75_000),
        Case(jobs.invalid_items_with_model, 300),
        Case(jobs.invalid_items_with_pydantic, 300),
        Case(jobs.invalid_items_with_pydantic_model, 300),
        Case(jobs.long_reasons_beside_routes, 7_000),
        Case(jobs.reason_like_each_route, 6_000),
        Case(jobs.reasons_like_each_line, 100),
        Case(jobs.reason_beside_login_prefixes, 49_000),
        Case(models.numbers_in_union, 75_000),
        Case(models.undeclared_keys, 12_500),
        Case(models.objects_in_union, 9_999),
        Case(models.distinct_quantities, 16_000),
        Case(models.missing_fields_with_pydantic, 9_999),
        Case(models.deep_recursive_union, 75_000),
        Case(jobs.valid_objects, 1_000),
        Case(jobs.invalid_objects, 1_000),
        Case(jobs.oversized_response, 60, PeakMemory),
        Case(jobs.unclosed_list_item, 60),
        Case(rejections.rejected_keys, 7_000),
        Case(rejections.rejected_hidden_keys, 7_000),
        Case(rejections.rejected_unclosed_string, 70_000),
        Case(rejections.rejected_brackets, 50_000),
        Case(rejections.rejected_diff, 15_000),
        Case(rejections.rejection_of_many_strings, 13_000),
        Case(rejections.rejection_repeating_strings, 13_000),
        Case(jobs.deleted_invalid_objects, 100, PeakMemory),
        Case(jobs.json_documents, 20_000),
        Case(jobs.yaml_fraction, 100_000, PeakMemory),
        Case(jobs.updates_of_one_label, 20, PeakMemory),
        Case(jobs.writes_beside_a_deep_field, 76),
        Case(writes.edit_of_similar_items, 370),
        Case(writes.status_of_similar_items, 370),
        Case(writes.apply_of_similar_items, 370),
        Case(writes.edit_of_tiny_items, 3_000),
        Case(writes.edit_of_tiny_pydantic_items, 2_000),
        Case(writes.edit_beside_a_deep_note, 75_000, PeakMemory),
        Case(writes.edit_of_a_sorted_map, 13_000),
        Case(writes.json_patch_of_each_item, 330),
        Case(jobs.delete_of_one_listed, 1_000),
        Case(jobs.delete_of_all_listed, 100),
        Case(jobs.list_patch_of_one_listed, 1_000),
        Case(jobs.shared_label_change, 50),
        Case(jobs.shared_apply_without_marker, 50),
        Case(jobs.waits_for_versions, 200),
        Case(jobs.withheld_by_namespace, 200),
        Case(jobs.index_lookups, 50),
        Case(jobs.health_of_namespaces, 50),
        Case(jobs.selector_values, 5_000),
        Case(jobs.pdb_selector_values, 500),
        Case(jobs.errors_of_failed_nodes, 200),
        Case(jobs.pdb_verdicts, 100),
        Case(jobs.pdbs_that_open, 100),
    )
} | {name: Case(job, usual_size) for name, job, usual_size in decoders.jobs()}


def line(name: str) -> str:
    """Measure one job, and return its line of the table."""
    case = CASES[name]
    usual_size = case.usual_size
    case.cost(usual_size)  # the first run also imports modules and fills caches
    usual, tenfold = case.cost(usual_size), case.cost(10 * usual_size)
    unit = case.meter.unit
    return f"{name:<38}{usual_size:>10,}{usual:>10.2f} {unit}{tenfold:>10.2f} {unit}{tenfold / max(usual, 1e-6):>8.1f}"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m tests.bench.growth", description=__doc__)
    parser.add_argument("jobs", nargs="*", metavar="JOB", help=f"default: all of {', '.join(CASES)}")
    names = parser.parse_args().jobs or CASES
    if unknown := set(names) - CASES.keys():
        parser.error(f"no such job: {', '.join(sorted(unknown))}")
    logging.disable()
    print(f"{'job':<38}{'size':>10}{'usual':>13}{'ten times':>13}{'ratio':>8}")
    for job in names:
        try:
            print(line(job), flush=True)
        except pytest.skip.Exception as skipped:
            print(f"{job:<38}{skipped}")
