"""The marker `quick_cases(n)`, which leaves n cases of a test among the quick tests, and marks the others `long`.

The quick cases have as many different values of the test's parameters as possible. So for a product of parameters, an
n that equals the length of the longest list gives every value a quick case.
"""

from collections import defaultdict

import pytest


def mark_other_cases_long(items):
    cases_by_test = defaultdict(list)
    for item in items:
        if item.get_closest_marker("quick_cases") and not item.get_closest_marker("long"):
            cases_by_test[item.nodeid.partition("[")[0]].append(item)
    for cases in cases_by_test.values():
        (count,) = cases[0].get_closest_marker("quick_cases").args
        quick = most_different(cases, count)
        for case in cases:
            if case not in quick:
                case.add_marker(pytest.mark.long)


def most_different(cases, count):
    """Return some cases, each of which has the most values that the earlier ones lack."""
    unseen = {case: values_of(case) for case in cases}
    chosen = []
    while unseen and len(chosen) < count:
        best = max(unseen, key=lambda case: len(unseen[case]))
        seen = unseen.pop(best)
        unseen = {case: values - seen for case, values in unseen.items()}
        chosen.append(best)
    return chosen


def values_of(case):
    parameters = case.callspec.params if hasattr(case, "callspec") else {}
    return {(name, id(value)) for name, value in parameters.items()}  # by identity, because a value may be unhashable
