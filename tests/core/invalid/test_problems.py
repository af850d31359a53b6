import json
import pickle
from datetime import UTC, datetime

import pytest
from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st

from informer._core.errors import ContentNotKeptError, InformerError, QuarantinedError
from informer._core.invalid.problems import Problem, excerpt, path_text
from informer._core.invalid.quarantined import QuarantinedObject, content_of
from informer._core.objects import KubeObject, ObjectMeta
from informer._core.resource import Resource
from informer.checks import FieldCheck

NODEPOOLS = Resource("hypershift.openshift.io", "v1beta1", "nodepools", kind="NodePool")
SECRETS = Resource.parse("secrets.v1")
DURATION = "a duration such as 10m"
NOW = datetime(2026, 11, 29, tzinfo=UTC)


def entry(*problems: Problem, resource: Resource = NODEPOOLS, raw: bytes | None = None) -> QuarantinedObject:
    raw = raw or b'{"metadata":{"name":"pool-a","namespace":"clusters","uid":"u1"}}'
    obj = KubeObject(raw, "pool-a", "clusters", "u1", "7")
    return QuarantinedObject(resource, obj.key, "u1", "7", problems, NOW, NOW, 1, obj.metadata, raw)


@pytest.mark.parametrize(
    ("path", "text"),
    [
        (("spec", "groups", 1, "tenant"), "spec.groups[1].tenant"),
        (("spec", "limits", "example.test/gpu"), 'spec.limits["example.test/gpu"]'),
        (("spec", "a b", 0), 'spec["a b"][0]'),
        (("spec", "0"), 'spec["0"]'),
        (("spec", ""), 'spec[""]'),
        (("spec", 'x"\n\x7f\ud800é'), r'spec["x\"\n\u007f\ud800\u00e9"]'),
        ((), ""),
    ],
)
def test_path_text_quotes_special_names_in_brackets(path, text):
    """When `path_text` formats a field path, it should join plain names with dots and put other names in brackets, as
    in `spec.limits["example.test/gpu"]`.
    """
    assert path_text(path) == text
    assert Problem(path, "1", "r").path_text == text


@pytest.mark.long
@given(st.text(st.characters(codec=None, exclude_categories=()), max_size=300), st.integers(1, 200))
def test_excerpts_are_short_printable_ascii(text, limit):
    """When `excerpt` is given any string and a maximum length, it should return printable ASCII of at most that length,
    plus a short truncation note if needed.
    """
    shown = excerpt(text, limit)
    assert shown.isascii()
    assert shown.isprintable()
    assert len(shown) < limit + 40


json_values = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False)
    | st.text(st.characters(codec=None, exclude_categories=()), max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=3), inner, max_size=3),
    max_leaves=5,
)


@pytest.mark.long
@given(json_values, st.booleans())
def test_untruncated_json_excerpt_parses_to_the_same_value(value, ascii_only):
    """When `excerpt` escapes a JSON value for an error message and does not have to truncate it, the output should
    still parse to the same value.
    """
    text = json.dumps(value, ensure_ascii=ascii_only)
    assert json.loads(excerpt(text, 10_000)) == value


@pytest.mark.parametrize("text", ["0", "false", '""', "null", "[]", "{}", "true", "9007199254740993", "1e400", "NaN"])
def test_short_value_is_shown_unchanged(text):
    """When an invalid field has a short value such as 0, null or NaN, the error message should show it unchanged."""
    problem = Problem(("spec", "x"), text, "bad")
    assert problem.value == text
    assert str(problem) == f"spec.x is {text}: bad"


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        (r'"\u003cno value\u003e"', '"<no value>"'),
        (r'"\u003C"', '"<"'),
        (r'"\\\u003c"', r'"\\<"'),
        (r'"\u005c\u007f\u001b"', r'"\\\u007f\u001b"'),
        (r'"\u00e9\u202e\ud83d\ude00"', r'"\u00e9\u202e\ud83d\ude00"'),
        (json.dumps("ж" * 32), json.dumps("ж" * 32)),
    ],
    ids=["Go's", "capitals", "after a backslash", "needed", "not ASCII", "long name"],
)
def test_needless_escapes_are_decoded(text: str, shown: str) -> None:
    """When an invalid field's JSON has Unicode escapes for harmless ASCII characters, as Go writes for `<`, the
    validation error should show the characters themselves.
    """
    problem = Problem(("spec", "x"), text, "bad", expected_is_plain=True)
    assert problem.value == shown
    assert json.loads(problem.value) == json.loads(text)
    assert evolve(problem, reason="worse").value == shown


@pytest.mark.long
@given(st.text(alphabet='\\"u003c<&ab\x7fé', max_size=30).map(json.dumps))
def test_value_in_a_validation_error_parses_to_the_original_string(text: str) -> None:
    """When a value is a JSON string with escape sequences, a problem should show that same string, or its length."""
    for written in (text, text.replace("<", "\\u003c").replace("&", "\\u0026")):
        shown = Problem((), written, "bad").value
        assert shown in {text, f"*** ({len(json.loads(text))} characters)"}


def test_validation_error_truncates_long_text_and_escapes_control_characters():
    """When a `Problem` (the report of one invalid field) is given very long strings or control characters, it should
    truncate and escape them.
    """
    problem = Problem(["spec", "x"], "y" * 10_000, "a\nb\x1b[31m" + "z" * 10_000, "é" * 10_000)
    assert problem.path == ("spec", "x")
    for text in (problem.value, problem.reason, problem.expected, str(problem)):
        assert text.isascii()
        assert text.isprintable()
        assert len(text) < 2000


def test_summary_names_each_field_with_value_and_reason_in_one_line():
    """When an object has several invalid fields, `QuarantinedObject.summary` should give the path, value and error of
    each, all in one line.
    """
    bad = entry(Problem(("spec", "a"), '"1"', "missing unit", DURATION), Problem(("spec", "b"), "0", "no string"))
    assert bad.summary == 'spec.a is "1": missing unit (expected: a duration such as 10m); spec.b is 0: no string'
    assert "clusters/pool-a exists but is quarantined: spec.a" in str(QuarantinedError(bad))


def test_summary_of_very_many_problems_counts_the_rest():
    """When an object has 50 invalid fields, its summary should list ten and end with "and 40 more"."""
    bad = entry(*(Problem(("spec", "l", i), "0", "no") for i in range(50)))
    assert bad.summary.endswith("; and 40 more")


def test_to_dict_returns_a_new_exact_copy_on_every_call():
    """When an object has failed validation and a caller reads its content with `QuarantinedObject.to_dict`, each call
    should return an exact copy that is safe to modify.
    """
    bad = entry(raw=b'{"metadata":{"name":"pool-a","finalizers":["f"]},"spec":{"x":9007199254740993}}')
    first = bad.to_dict()
    assert first["spec"]["x"] == 9007199254740993
    first["spec"].clear()
    assert bad.to_dict()["spec"]


@pytest.mark.parametrize(
    ("spec", "read"),
    [
        (b"NaN", None),
        (rb'"\ud800"', "\ud800"),
        (b'"\xff\xfe"', "��"),
        (b'"a\tb"', "a\tb"),
        (b"1" * 5000, float("inf")),
        (b"-" + b"1" * 5000, float("-inf")),
    ],
    ids=["NaN", "lone surrogate", "no UTF-8", "control character", "5000 digits", "minus 5000 digits"],
)
def test_to_dict_tolerates_non_strict_json(spec, read):
    """When an object is quarantined as invalid and its JSON contains NaN or invalid UTF-8, `QuarantinedObject.to_dict`
    should still return a dict. Cleanup code may need to read the object before removing its finalizer.
    """
    found = entry(raw=b'{"metadata":{"name":"pool-a"},"nan":NaN,"spec":%b}' % spec).to_dict()
    assert found["metadata"] == {"name": "pool-a"}
    assert found["spec"] == read or found["spec"] != found["spec"]


@pytest.mark.parametrize("raw", [b"{", b"[" * 100_000, b"[1]", b"\xff"])
def test_to_dict_names_the_key_of_an_unparsable_object(raw):
    """When an object is quarantined as invalid and its content cannot be parsed as a JSON object,
    `QuarantinedObject.to_dict` should raise a ValueError that contains the object's namespace/name.
    """
    with pytest.raises(ValueError, match="clusters/pool-a"):
        entry(raw=raw).to_dict()


def test_reading_discarded_json_raises_an_error_that_names_the_memory_limit():
    """When an invalid object's JSON was discarded to stay within a memory limit, `QuarantinedObject.to_dict` should
    raise a ContentNotKeptError that names the object and the `max_bytes` limit.
    """
    bad = evolve(entry(), raw=None)
    with pytest.raises(
        ContentNotKeptError, match="clusters/pool-a was not kept: the quarantine is over its max_bytes"
    ) as caught:
        bad.to_dict()
    assert isinstance(caught.value, InformerError)


def test_annotations_are_kept_only_in_the_raw_json():
    """When an invalid object is kept as a `QuarantinedObject`, its `metadata.annotations` should be empty, while
    `to_dict()` should still include the annotations.
    """
    raw = b'{"metadata":{"name":"pool-a","annotations":{"big":"x"},"labels":{"a":"b"}}}'
    obj = KubeObject.parse(raw)
    bad = QuarantinedObject(NODEPOOLS, "pool-a", "", "1", (), NOW, NOW, 1, obj.metadata, raw)
    assert (bad.metadata.annotations, bad.metadata.labels) == ({}, {"a": "b"})
    assert obj.metadata.annotations == {"big": "x"}, "the object's own metadata is not touched"
    assert bad.to_dict()["metadata"]["annotations"] == {"big": "x"}


def test_copies_of_a_record_do_not_keep_discarded_json_in_memory():
    """When the library drops the JSON from its record of an invalid object to save memory, copies of that record should
    lose the JSON too. Otherwise the memory would not be freed.
    """
    bad = entry()
    later = evolve(bad, times_seen=2)
    content_of(bad).raw = None
    with pytest.raises(ContentNotKeptError):
        later.to_dict()


def test_repr_of_an_invalid_object_shows_no_field_values():
    """When an object has failed validation and is kept as a `QuarantinedObject`, its `repr` should show the resource
    and the name, but no field values.
    """
    bad = entry(
        Problem(("spec", "a"), '"planted"', "planted"),
        raw=b'{"metadata":{"name":"pool-a","deletionTimestamp":"x"},"spec":"planted"}',
    )
    assert (
        repr(bad)
        == "QuarantinedObject(nodepools.v1beta1.hypershift.openshift.io 'clusters/pool-a', 1 problems, terminating)"
    )
    assert "planted" not in repr(content_of(bad))


@pytest.mark.parametrize(
    ("finalizers", "words"),
    [
        ((), "is terminating"),
        (("a/b",), "is terminating, and its finalizers wait (a/b)"),
        (tuple("abcdefg"), "is terminating, and its finalizers wait (a, b, c, d, e and 2 more)"),
        (("\x1b[31m",), "is terminating, and its finalizers wait (\\u001b[31m)"),
    ],
    ids=["none", "one", "many", "escape"],
)
def test_message_for_a_terminating_invalid_object_lists_its_finalizers(finalizers: tuple[str, ...], words: str) -> None:
    """When an object that failed validation has a deletionTimestamp, the library should describe it as terminating and
    list up to five of its finalizers.
    """
    metadata = ObjectMeta(finalizers=finalizers, deletion_timestamp="2026-01-01T00:00:00Z")
    assert evolve(entry(), metadata=metadata).termination == words


def test_values_of_an_invalid_secret_are_neither_kept_nor_shown():
    """When a Secret fails validation, the library should report which fields are invalid, without keeping the Secret's
    values or showing them in any message.
    """
    planted = "cGxhbnRlZA"
    raw = json.dumps(
        {
            "metadata": {
                "name": "pool-a",
                "namespace": "clusters",
                "labels": {"a": "b"},
                "finalizers": ["f"],
                "annotations": {"last-applied": planted},
            },
            "data": {"password": planted},
        }
    ).encode()
    bad = entry(
        Problem(("data", "password"), f'"{planted}"', f"cannot read {planted}", f"not {planted}"),
        Problem(("data", "wait"), f'"{planted}"', "no unit", DURATION, expected_is_constant=True),
        resource=SECRETS,
        raw=raw,
    )
    assert [(p.path_text, p.value, p.expected) for p in bad.problems] == [
        ("data.password", "", ""),
        ("data.wait", "", DURATION),
    ]
    assert (bad.metadata.labels, list(bad.metadata.finalizers)) == ({"a": "b"}, ["f"])
    with pytest.raises(ContentNotKeptError, match="sensitive") as caught:
        bad.to_dict()
    shown = [repr(bad), str(bad), bad.summary, str(caught.value), str(QuarantinedError(bad)), *bad.fix_commands()]
    shown += [str(getattr(bad, a.name)) for a in bad.__attrs_attrs__]
    shown += [
        str(content_of(evolve(bad, raw=raw)).raw),
        str(evolve(bad, metadata=KubeObject.parse(raw).metadata).metadata),
    ]
    assert not [text for text in shown if planted in text]


def test_error_for_a_secret_describes_valid_values_but_hides_the_actual_one():
    """When a user's `FieldCheck` rejects a field of a Secret, the error summary should name the field and describe the
    valid values, but hide the actual value.
    """
    check = FieldCheck("data.tier", lambda raw: f"{raw!r} is no tier", "gold or silver")
    raw = b'{"metadata":{"name":"a"},"data":{"tier":"planted"}}'
    bad = entry(*check(KubeObject(raw, "a")), resource=SECRETS, raw=raw)
    assert "data.tier" in bad.summary
    assert "(expected: gold or silver)" in bad.summary
    assert "planted" not in bad.summary


def test_problem_survives_pickling():
    """When a validation error (`Problem`) is unpickled, it should keep its `expected_types` attribute."""
    problem = Problem(("spec", "size"), "0", "no", expected_types=("integer",))
    assert pickle.loads(pickle.dumps(problem)).expected_types == ("integer",)


@pytest.mark.parametrize("types", ["string", ("int",), (str,)])
def test_unknown_expected_types_are_rejected(types):
    """When the constructor of `Problem`, which describes an invalid field, gets an `expected_types` argument that is
    not a tuple of JSON type names, it should raise a ValueError listing the valid names.
    """
    with pytest.raises(ValueError, match="'string', 'integer'"):
        Problem(("spec",), "0", "no", expected_types=types)
