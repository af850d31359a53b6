"""The YAML reader. tests/real/test_yaml_real.py puts the same cases to kubectl."""

import json

import pytest
import yaml

from informer._codec import kube_yaml

READ = {
    "[=, <, <<, 2024-01-01, 2024-01-01T00:00:00Z]": ["=", "<", "<<", "2024-01-01", "2024-01-01T00:00:00Z"],
    "12:30": "12:30",
    "[y, N, on, Off, yEs, 'yes', ~, Null]": [True, False, True, False, "yEs", "yes", None, None],
    "[1e3, 1.0, -.5, 0644, 0o17, 0x1F, 089, 1_000, 1e999, -inf]": [
        1000,
        1,
        -0.5,
        420,
        15,
        31,
        89,
        1000,
        "1e999",
        "-inf",
    ],
    "{200: a, on: b, 1.5: c, 0x10: d}": {"200": "a", "true": "b", "1.5": "c", "16": "d"},
    "{a: 1, a: 2}": {"a": 2},
    "[&a 1, *a, &a 2, *a]": [1, 1, 2, 2],
    "{a: 0, <<: [{a: 1, b: 1}, {b: 2, c: 2}], c: 3, '<<': 4}": {"a": 1, "b": 1, "c": 3, "<<": 4},
    "[!!str 1, !!int '2', !!float 3, !Ref 4, !!binary aGk=, !!set {a}]": ["1", 2, 3, "4", "hi", {"a": None}],
}
LAUGHS = "[&l0 [a], " + ", ".join(f"&l{n + 1} [{f'*l{n}, ' * 9}]" for n in range(12)) + "]"
REFUSED = {
    "template": "{{ hunter2 }}",
    "alias": "*hunter2",
    "circle": "&a [*a]",
    "infinity": ".inf",
    "tag": "!!int hunter2",
    "merge": "{<<: hunter2}",
    "quote": '"hunter2',
    "laughs": LAUGHS,
    "depth": "[" * 20_000,
}


@pytest.fixture(autouse=True, params=["libyaml", "python"])
def _parser(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "python":
        monkeypatch.delattr(yaml, "CSafeLoader", raising=False)


@pytest.mark.parametrize("text", READ)
def test_ambiguous_values_are_read_as_kubectl_does(text: str) -> None:
    """When YAML parsers disagree about the meaning of a value, `kube_yaml.load` should read it as kubectl does."""
    assert json.dumps(kube_yaml.load(f"v: {text}")["v"]) == json.dumps(READ[text])


@pytest.mark.quick_cases(17)
@pytest.mark.parametrize("case", REFUSED)
def test_error_names_the_line_without_quoting_it(case: str) -> None:
    """When YAML is invalid, the error should give the line number but not the content, which may be secret."""
    with pytest.raises(ValueError, match=r"^line 2, column") as raised:
        kube_yaml.load(f"a: 1\nv: {REFUSED[case]}")
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("text", ["---\r\n# none\r\n---\r\na: 😀\r\n---\r\n{}\r\n", '{\n\t"a": "\\ud83d\\ude00"}\n{}'])
def test_load_all_skips_empty_documents_in_any_encoding(text: str, encoding: str) -> None:
    """When a UTF-8 or UTF-16 file has several YAML or JSON documents, `load_all` should return the non-empty ones."""
    assert kube_yaml.load_all(text.encode(encoding)) == [{"a": "😀"}, {}]


def test_dump_quotes_ambiguous_strings() -> None:
    """When kubectl or PyYAML would read a string such as "y" or "1e3" as another type, `kube_yaml.dump` should quote
    it.
    """
    document = {word: word for word in ("y", "1e3", "089", "0o7", "=", "<<", "12:30", "2024-01-01", ".inf", "")}
    text = kube_yaml.dump(document)
    assert kube_yaml.load(text) == yaml.safe_load(text) == document


@pytest.mark.parametrize("first", ["a: 1", '{"a": 1}', "---\n---\na: 1"])
@pytest.mark.parametrize("notes", ["---\nnote: ask: Zoë", "--- @Zoë's", "...\n@Zoë's"])
def test_load_ignores_invalid_yaml_after_the_first_document(first: str, notes: str) -> None:
    """When the first document of a YAML file is valid and the second is not, `kube_yaml.load` should return the first
    document, while `kube_yaml.load_all` should raise ValueError.
    """
    assert kube_yaml.load(f"{first}\n{notes}") == {"a": 1}
    with pytest.raises(ValueError, match=r"^line "):
        kube_yaml.load_all(f"{first}\n{notes}")


def test_yaml_with_only_its_first_line_indented_is_rejected() -> None:
    """When only the first line of a YAML mapping is indented, our YAML parser should raise a ValueError that points to
    the second line.
    """
    with pytest.raises(ValueError, match=r"^line 2, column 1"):
        kube_yaml.load(" a: 1\nb: 2\n")


def test_load_limits_aliases_of_long_strings() -> None:
    """When YAML aliases (`*a`) expand a small file to 200 MB of text, `load` should raise ValueError."""
    with pytest.raises(ValueError, match="too much text"):
        kube_yaml.load(f"a: &a {'x' * 5000}\nb: &b [{'*a,' * 200}]\nc: [{'*b,' * 200}]")
