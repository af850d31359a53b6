import types
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from informer import checks
from informer._core.invalid.problems import Problem
from informer._core.invalid.quarantined import summarize_safely
from informer._core.objects import KubeObject
from informer._core.resource import Resource
from informer._degraded.lister_watcher import DegradedListerWatcher
from informer._degraded.validator import Validator
from informer._listerwatcher.protocol import ListOptions
from informer.checks import FieldCheck
from tests.degraded.support import Scripted, bad, widget

BAD = KubeObject.parse(b'{"metadata":{"name":"a"},"spec":{"drainTimeout":"1","size":"1K","count":"x"}}')


class Spec(msgspec.Struct):
    drainTimeout: str
    size: int
    count: int


class Widget(msgspec.Struct):
    spec: Spec


def decode(obj: KubeObject) -> Widget:
    return msgspec.json.decode(obj.raw, type=Widget)


def paths(*judges: object, **options: object) -> list[str]:
    return [problem.path_text for problem in Validator(judges, options.get("decode"))(BAD)[1]]


def test_field_that_fails_both_validation_and_decoding_is_reported_once():
    """When a user supplies a validation function and a decoding function, and both reject the same field of an object,
    the library should report that field only once.
    """
    assert paths(checks.duration("spec.drainTimeout"), decode=decode) == ["spec.drainTimeout", "spec.size"]
    assert paths(checks.duration("spec.drainTimeout"), checks.quantity("spec.size"), decode=decode) == [
        "spec.drainTimeout",
        "spec.size",
    ]


def test_field_is_not_reported_if_its_parent_is_already_invalid():
    """When a user's validation function rejects an object's whole `spec`, and decoding also fails on a field inside
    `spec`, only `spec` should be reported as invalid.
    """

    def own(obj: KubeObject) -> list[Problem]:
        return [Problem(("spec",), "{}", "odd")]

    assert paths(own, decode=decode) == ["spec"]


def test_same_problem_twice_is_named_once():
    """When two checks reject the same field for the same reason, `Validator` should report the field once."""
    assert paths(checks.duration("spec.drainTimeout"), checks.duration("spec.drainTimeout")) == ["spec.drainTimeout"]


def test_valid_object_is_returned_uncopied_without_decode():
    """When an object passes validation and the user has not asked to decode it into another type, the library should
    return the original object, not a copy.
    """
    good = KubeObject.parse(b'{"metadata":{"name":"a"}}')
    value, problems = Validator([checks.duration("spec.drainTimeout")], None)(good)
    assert value is good
    assert not problems


@pytest.mark.parametrize("answer", [None, 7, ["text"], [None], "text"])
def test_wrong_result_of_a_check_quarantines_the_object(answer):
    """When a custom check returns a value such as None or a string instead of a list of `Problem`s, `Validator` should
    report the object as invalid, with a reason that names the check.
    """
    (problem,) = Validator([lambda obj: answer], None)(BAD)[1]
    assert problem.path == ()
    assert "test_wrong_result_of_a_check_quarantines_the_object" in problem.reason


@pytest.mark.parametrize("path", ["spec.size", ("spec", None), ("spec", 1.5), (b"spec",), ("spec", ["size"])], ids=repr)
async def test_log_shows_the_correct_form_if_a_validator_reports_a_malformed_path(
    path: Any, caplog: pytest.LogCaptureFixture
) -> None:
    """When a user's validation function reports a malformed field path, such as "spec.size" instead of ("spec",
    "size"), the log should show the correct form. The validated object should still be quarantined as invalid.
    """
    source = DegradedListerWatcher(Scripted([bad("a")]), checks=[lambda _: [Problem(path, "1", "odd")]])
    await source.list(ListOptions())
    (entry,) = source.quarantine.values()
    assert "the path of a problem is written ('spec', 'groups', 1)" in entry.summary
    assert entry.summary in caplog.text


@pytest.mark.parametrize("error", [ValueError, TypeError, LookupError, StopIteration, ZeroDivisionError])
async def test_exception_in_a_validation_function_marks_only_that_object_invalid(error: type[Exception]) -> None:
    """When a user's validation function raises an exception on one object, only that object should be marked as
    invalid. The remaining validation rules should still run on that object.
    """

    def rule(raw: bytes) -> None:
        if raw == b'"1K"':
            raise error

    judges = [FieldCheck("spec.size", rule, "a size"), checks.duration("spec.drainTimeout")]
    source = DegradedListerWatcher(
        Scripted([widget("a", spec={"size": 1}), widget("b", spec={"size": "1K", "drainTimeout": "1"})]), checks=judges
    )
    good, withheld = (await source.list(ListOptions())).items
    assert (good.key, withheld.key) == ("team-a/a", "team-a/b")
    (entry,) = source.quarantine.values()
    raised, other = entry.problems
    assert raised.reason.startswith("the check of spec.size raised")
    assert other.path_text == "spec.drainTimeout"


def mistaken(obj: KubeObject) -> object:
    return obj.nothing_of_that_name


def mistaken_deeper(obj: KubeObject) -> object:
    return mistaken(obj)


def in_the_library(obj: KubeObject) -> object:
    return obj["spec"]["nothing"]


def long_winded(obj: KubeObject) -> object:
    raise ValueError("x" * 5000)


@pytest.mark.parametrize(
    ("function", "where"),
    [(mistaken, mistaken), (mistaken_deeper, mistaken), (in_the_library, in_the_library), (long_winded, long_winded)],
)
def test_likely_bug_is_reported_with_file_and_line(
    function: Callable[[KubeObject], object], where: types.FunctionType
) -> None:
    """When a user's function for decoding or validating objects crashes, for example with an AttributeError, the
    resulting validation error should name the file and line in the user's code.
    """
    place = f"(raised at test_validator.py:{where.__code__.co_firstlineno + 1})"
    for judging in (Validator([], function), Validator([function], None)):
        (problem,) = judging(BAD)[1]
        assert problem.reason.endswith(place)
        assert len(problem.reason) <= 400


@pytest.mark.parametrize(
    "function",
    [decode, lambda obj: msgspec.json.decode(b"["), int],
    ids=["a field", "no field", "compiled code"],
)
def test_validation_error_has_no_source_location(function: Callable[[KubeObject], object]) -> None:
    """When a user's function for decoding objects rejects one with an ordinary validation error, the reported message
    should not include "raised at file:line". That hint is reserved for likely bugs in the user's code.
    """
    problems = Validator([], function)(BAD)[1]
    assert problems
    assert all("raised at" not in problem.reason for problem in problems)


async def test_exception_from_decode_does_not_leak_a_secret_value(caplog: pytest.LogCaptureFixture) -> None:
    """When a user's function for decoding Secrets raises an exception that quotes a secret value, that value should
    appear neither in the log nor in the recorded validation errors.
    """

    def stumble(obj: KubeObject) -> object:
        raise ValueError(obj["spec"]["drainTimeout"])

    secrets = Resource("", "v1", "secrets", kind="Secret")
    source = DegradedListerWatcher(Scripted([bad("a", value="hunter2")], resource=secrets), decode=stumble)
    await source.list(ListOptions())
    assert len(caplog.records) == 1
    assert "hunter2" not in f"{caplog.text} {caplog.records[0].__dict__} {source.quarantine['team-a/a'].problems}"


def test_decode_that_returns_none_quarantines_the_object() -> None:
    """When the user's `decode` function returns None for an object, that object should be reported as invalid, with a
    hint that a `return` may be missing. A falsy result such as 0 is valid.
    """
    (problem,) = Validator([], lambda obj: None)(BAD)[1]
    assert str(problem) == "decode returned None; is a return missing?"
    assert paths(checks.duration("spec.drainTimeout"), decode=lambda obj: None) == ["spec.drainTimeout"]
    assert Validator([], lambda obj: 0)(BAD) == (0, []), "what is only falsy is a value"


def test_search_for_problems_ends_after_the_101st():
    """When a check would yield 1,000 problems, it should be closed after 101, and the last entry should say so."""
    built = []
    closed = []

    def numbered():
        try:
            for index in range(1000):
                built.append(index)
                yield Problem(("spec", "l", index), "0", "no")
        finally:
            closed.append(True)

    generator = numbered()  # this reference keeps it from being closed by the garbage collector
    _, problems = Validator([lambda obj: generator], None)(BAD)
    assert (len(built), closed) == (101, [True])
    assert [problem.reason for problem in problems] == ["no"] * 100 + ["and more problems"]
    assert summarize_safely(problems).endswith("has the reason); and more problems")


def test_repeated_problems_do_not_conceal_that_the_search_was_cut_short():
    """When the first 101 problems of a check are equal, it should report one of them, and say that there are more."""
    _, problems = Validator([lambda obj: [Problem(("spec",), "0", "no")] * 101], None)(BAD)
    assert [problem.reason for problem in problems] == ["no", "and more problems"]


def test_two_checks_with_the_same_100_problems_have_no_more():
    """When two checks each find the same 100 problems, it should report those, and no further entry."""
    found = [Problem(("spec", "l", index), "0", "no") for index in range(100)]
    assert Validator([lambda obj: found, lambda obj: found], None)(BAD)[1] == found


def test_object_containing_nan_is_reported_as_invalid_json():
    """When the library validates an object whose JSON contains a bare NaN, it should report that the object is not
    valid JSON.
    """
    raw = KubeObject(b'{"metadata":{"name":"a"},"spec":{"drainTimeout":NaN}}', "a")
    (problem,) = Validator([checks.duration("spec.drainTimeout")], None)(raw)[1]
    assert "not readable as JSON" in problem.reason


def test_subclass_of_a_field_check_is_called() -> None:
    """When a subclass of `FieldCheck` rejects more than its rule does, the validator should report its problems."""

    class Stricter(FieldCheck):
        def __call__(self, obj):
            return [*super().__call__(obj), Problem(("spec", "count"), "", "too many")]

    assert paths(Stricter("spec.size", lambda _: None, "anything")) == ["spec.count"]
