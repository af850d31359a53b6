"""The matrix itself: every row is answered, every answer is for a row, and the page says so."""

import pytest

from .generate import PAGE, page, problems
from .marks import Mark, Row, marks, read_marks, rows


def test_every_listed_upstream_test_case_has_a_counterpart() -> None:
    """When our checklist of client-go and controller-runtime tests, `rows.toml`, lists a case as relevant to this
    library, one of our tests should cite that case with `@pytest.mark.upstream`.
    """
    assert problems(rows(), marks()) == []


def test_the_page_is_up_to_date() -> None:
    """When this folder's README.md, which maps client-go's tests to ours, is regenerated, it should equal the committed
    file. To update it, run `python -m tests.conformance.generate --write`.
    """
    assert PAGE.read_text() == page(rows(), marks())


def test_docs_generator_finds_every_upstream_mark_that_pytest_collects(request: pytest.FixtureRequest) -> None:
    """When tests name their client-go counterparts with `@pytest.mark.upstream`, our documentation generator should
    find every such mark that pytest sees, although the generator only parses the source files.
    """
    read = {(mark.test, mark.row, mark.verdict, mark.reason) for mark in marks()}
    collected = {
        (
            f"{item.path.name}::{item.name.partition('[')[0]}",
            mark.args[0],
            mark.kwargs["verdict"],
            mark.kwargs.get("reason", ""),
        )
        for item in request.session.items
        for mark in item.iter_markers("upstream")
    }
    assert collected <= read


ROW = Row("a_test.go", "One", "something", "")
NOT_HERE = Row("a_test.go", "Two", "something else", "no such feature")


@pytest.mark.parametrize(
    ("answers", "said"),
    [
        ([], "row 'a_test.go: One' has neither a test nor a reason"),
        ([Mark("a_test.go: One", "same", "", "t", True)], "is skipped or expected to fail"),
        ([Mark(ROW.id, "same", "", "t", False), Mark("b: Three", "same", "", "t", False)], "a row that does not exist"),
        ([Mark(ROW.id, "same", "", "t", False), Mark(NOT_HERE.id, "same", "", "t", False)], "is not applicable, and t"),
        ([Mark(ROW.id, "same", "", "t", False), Mark(ROW.id, "stricter", "x", "u", False)], "several verdicts: t, u"),
    ],
    ids=["no test", "skipped", "unknown row", "not applicable", "two verdicts"],
)
def test_coverage_check_reports_mismatches_with_the_upstream_test_list(answers: list[Mark], said: str) -> None:
    """When our test suite is checked against a list of client-go test cases that it must cover, the check should report
    each mismatch, such as a case whose test is missing or skipped.
    """
    [problem] = problems([ROW, NOT_HERE], answers)
    assert said in problem
    assert problems([ROW, NOT_HERE], [Mark(ROW.id, "same", "", "t", False)]) == []
    assert problems([ROW, ROW], [Mark(ROW.id, "same", "", "t", False)]) == ["row 'a_test.go: One' stands there 2 times"]


@pytest.mark.parametrize(
    ("decorator", "said"),
    [
        ("upstream(ROW, verdict='same')", "with literals"),
        ("upstream('a: b')", "with literals"),
        ("upstream", "with literals"),
        ("upstream('a: b', verdict='better', reason='x')", "the verdict is one of"),
        ("upstream('a: b', verdict='different')", "needs its reason"),
        ("upstream('a: b', verdict='same', reason='x')", "needs its reason"),
    ],
)
def test_malformed_mark_names_its_test(decorator: str, said: str) -> None:
    """When a test's `@pytest.mark.upstream` decorator has missing or invalid arguments, parsing it should raise a
    ValueError that names the test. These decorators record which upstream Go test each of our tests corresponds to.
    """
    with pytest.raises(ValueError, match=said) as caught:
        list(read_marks(f"@pytest.mark.{decorator}\ndef test_x(): ...", "f.py"))
    assert "f.py::test_x" in str(caught.value)


def test_upstream_mark_arguments_are_parsed_from_a_tests_source() -> None:
    """When a test names its client-go counterpart with `@pytest.mark.upstream`, our documentation generator should
    extract the mark's arguments, the test's name, and whether the test is skipped.
    """
    source = (
        "@pytest.mark.skip\n@pytest.mark.upstream('a: b', verdict='stricter', reason='more')\nasync def test_x(): ..."
    )
    assert list(read_marks(source, "f.py")) == [Mark("a: b", "stricter", "more", "f.py::test_x", True)]
