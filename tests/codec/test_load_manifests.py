"""`load_manifests`. tests/real/test_load_manifests_real.py puts the same files to kubectl."""

import json
import traceback
from pathlib import Path

import pytest
import yaml

from informer import load_manifests
from informer._codec import kube_yaml
from tests.codec.test_kube_yaml import READ, REFUSED

WIDGET = {"apiVersion": "example.test/v1", "kind": "Widget"}
GADGET = {"apiVersion": "example.test/v2", "kind": "Gadget"}
YAML = "apiVersion: example.test/v1\nkind: Widget\n"
JSON = json.dumps(WIDGET)
LIST = "apiVersion: v1\nkind: List\nitems:\n"
TYPED_LIST = "apiVersion: example.test/v1\nkind: WidgetList\nitems:\n"

SPECS = READ | {
    "|\n  no line break at the end of the file": "no line break at the end of the file\n",
    "[1e18, 1e21, 12345678901234567890, 9007199254740993]": [10**18, 1e21, 12345678901234567000, 9007199254740993],
    "{1.10: a, 1e6: b, 012345678901: c, 1e-5: d, 1e5: e, 123e56: f, 1000001: g}": {
        "1.1": "a",
        "1e+06": "b",
        "1.2345679e+10": "c",
        "1e-05": "d",
        "100000": "e",
        ".inf": "f",
        "1000001": "g",
    },
    "!!binary |\n  aGVs\n  bG8=": "hello",
}
FILES = {
    **{f"{YAML}spec: {text}": [WIDGET | {"spec": spec}] for text, spec in SPECS.items()},
    "": [],
    "# nothing\n---\n---\nnull\n": [],
    f"---\n{YAML}--- # a\n# b\n---\n{YAML}...\n---\n": [WIDGET] * 2,
    f"{YAML}---#comment\n{YAML}": [WIDGET] * 2,
    f"\ufeff{YAML}---\n\ufeff{YAML}".replace("\n", "\r\n"): [WIDGET] * 2,
    f"{YAML}spec: |\n  a\n  ---\n".replace("\n", "\r\n"): [WIDGET | {"spec": "a\n---\n"}],
    f"{YAML}spec: |\n  a\n  b\n---\n{YAML}".replace("\n", "\r\r\n"): [WIDGET | {"spec": "a\nb\n"}, WIDGET],
    f"---\n# a\n{YAML}".replace("\n", "\r"): [WIDGET],
    f"{YAML}---\xa0\n{YAML}--- \u3000# a\n{YAML}": [WIDGET] * 3,
    f"\n{JSON}{JSON}\n\t{JSON}\t": [WIDGET] * 3,
    f"{JSON}\n---\n{JSON}\n---\n{YAML}": [WIDGET] * 3,
    json.dumps(WIDGET | {"spec": ["😀", 2.0, 2.5]}, indent="\t"): [WIDGET | {"spec": ["😀", 2, 2.5]}],
    "{apiVersion: example.test/v1, kind: Widget}": [WIDGET],
    f"{YAML}---\n{LIST}- {GADGET}\n- {WIDGET}\n---\n{GADGET}": [WIDGET, GADGET, WIDGET, GADGET],
    f"{TYPED_LIST}- spec: 1\n- {GADGET}": [WIDGET | {"spec": 1}, GADGET],
    f"{YAML}items: [spec: 1]": [WIDGET | {"spec": 1}],
    f"{LIST}---\n{TYPED_LIST}  []": [],
    f"{LIST}- {WIDGET | {'items': 'a'}}": [WIDGET | {"items": "a"}],
    "apiVersion: example.test/v1\nkind: AllowList": [WIDGET | {"kind": "AllowList"}],
}
INVALID = {
    **{case: (f"{YAML}spec: {text}", "line [34], column") for case, text in REFUSED.items()},
    "string": (f"{YAML}---\n\nhunter2", "line 5: the document must be an object with apiVersion and kind, not str"),
    "array": (f"[{JSON}]", "line 1: the document must be an object .* not list"),
    "no kind": (f"{YAML}---\ndata: hunter2", "line 4: the document must have a string in its field kind"),
    "no kind in JSON": (f'{JSON}\n\n{{"data":\n"hunter2"}}', "line 3: .* field kind"),
    "list without a kind": (f"items: [{JSON}]", "line 1: the document .* field kind"),
    "items": (f"{LIST}  a: hunter2", "line 1: the field items must be a list, not dict"),
    "item": (f"{LIST}- {JSON}\n- hunter2", r"line 1: items\[1\] of the document must be an object"),
    "item without a kind": (f"{LIST}- data: hunter2", r"line 1: items\[0\] .* field kind"),
    "item with only a kind": (f"{TYPED_LIST}- kind: Widget", r"line 1: items\[0\] .* field apiVersion"),
    "nested list": (f"{LIST}- {{apiVersion: v1, kind: List, items: [{JSON}]}}", r"line 1: items\[0\] .* itself a list"),
    "broken JSON": (f'{JSON}\n{JSON} {{"data": "hunter2"]', f"line 2, column {len(JSON) + 20}: "),
    "huge number": (f'{JSON[:-1]}, "spec": 1e999}}', "line 1: .* too large"),
    "unclosed quote": (f"{YAML}spec: 'hunter2\n\n---\n", "line 5, .* that starts on line 3"),
    "anchor of another document": (f"{YAML}spec: &hunter2 1\n---\n{YAML}spec: *hunter2", "line 7, column 7: an alias"),
    "control character": (f"{YAML}spec: hunter2\x1b", "line 3, column 14: control characters"),
    "reserved character": (f"{YAML}spec: @hunter2", "line 3, column 7: found character that"),
    "tab": (f"{YAML}spec:\n\ta: hunter2", "line 4, column 1: .* spaces instead of tabs"),
    "escape": (f'{YAML}spec: "\\@hunter2"', "line 3, .* unknown escape character"),
    "code point": (f'{YAML}spec: "hunter2\\UFFFFFFFF"', "line 3, column"),
    "tag handle": (f"{YAML}spec: !hunter2!a b", "line 3, column 7: found undefined tag handle"),
    "block scalar": (f"{YAML}spec: |@hunter2", "line 3, column 8: "),
    "text glued to a separator": (f"{YAML}data: hunter2\n---{YAML}", "line 4, column 4: .* followed by a line break"),
    "text after a no-break space": (f"{YAML}---\xa0{YAML}", "line 3, column 4: .* followed by a line break"),
    "four dashes": (f"{YAML}data: hunter2\n----: a\n", "line 4, column 4: .* followed by a line break"),
    "base64": (f"{YAML}spec: !!binary hunter2@x", "line 3, column 7: .* valid base64"),
}


@pytest.fixture(autouse=True, params=["libyaml", "python"])
def _parser(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "python":
        monkeypatch.delattr(yaml, "CSafeLoader", raising=False)


def canonical(value: object) -> str:
    """Return a text that tells 1 from 1.0 and from True."""
    return json.dumps(value, sort_keys=True)


@pytest.mark.quick_cases(16)
@pytest.mark.parametrize("text", FILES)
def test_manifests_are_read_as_kubectl_does(text: str) -> None:
    """When `load_manifests` gets a file's content as str or bytes, it should return the objects that kubectl would
    send.
    """
    for content in (text, text.encode(), text.removeprefix("\ufeff").encode("utf-16")):
        assert canonical(load_manifests(content)) == canonical(FILES[text])


@pytest.mark.quick_cases(34)
@pytest.mark.parametrize("case", INVALID)
def test_error_gives_the_position_without_the_content(case: str) -> None:
    """When a manifest is invalid, `load_manifests` should report the position of the error. Neither the message nor the
    traceback should quote the content, which may be secret.
    """
    text, message = INVALID[case]
    with pytest.raises(ValueError, match=f"^{message}") as raised:
        load_manifests(text)
    assert (raised.value.__cause__, raised.value.__context__) == (None, None)
    assert "hunter2" not in "".join(traceback.format_exception(raised.value))
    assert "@" not in str(raised.value)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (f"{YAML}city: Zürich hunter2".encode("latin-1"), "line 3, column 8: the text is not valid UTF-8"),
        ('{"city": "Zürich hunter2"}'.encode("cp1252"), "line 1, column 12: the text is not valid UTF-8"),
        (f"{YAML}a: hunter2".encode("utf-16")[:-1], "line 3, column 10: the text is not valid UTF-16"),
        (f"{YAML}a: hunter2".encode("utf-16-le"), "line 1, column 2: control characters .* if the file is UTF-16"),
        (f"{YAML}spec:\n\xa0\xa0a: hunter2", r"line 4, column 1: .* no-break space \(U\+00A0\)"),
        (f"{YAML}spec:\n  a: hunter2\n   \xa0b: c", "line 5, column 4: .* no-break space"),
        (f"{YAML}spec:\n- a: hunter2\n- \xa0b: c", "line 5, column 3: .* no-break space"),
        (f"{YAML}spec:\n\xa0 - hunter2\n", "line 4, column 1: .* no-break space"),
        (f"{YAML}a:\xa0hunter2\nb: c\n", "line 3, column 3: .* no-break space"),
        ("kind:\xa0hunter2\napiVersion:\xa0v1\n", "line 1, column 6: .* no-break space"),
        (f"{YAML}spec:\n- name:\xa0hunter2\n", "line 4, column 8: .* no-break space"),
        (f"{YAML}spec:\n  -\xa0hunter2\n", "line 4, column 4: .* no-break space"),
        (f"{YAML}spec:\n\u3000a: hunter2", "line 4, column 1: .* ideographic space"),
        (f'{JSON[:-1]},\n\xa0\xa0"spec": "hunter2"}}', "line 2, column 1: .* no-break space"),
        (f"{YAML}a: é\xa0hunter2\nb: [}}", "line 4, column 5: (did not find|expected the node)"),
    ],
)
def test_misencoded_file_is_refused_with_its_cause(content: bytes | str, message: str) -> None:
    """When a file has an invalid byte, or is indented with characters that only look like spaces, it should raise an
    error that names the cause and the place, and has no reference to the content.
    """
    with pytest.raises(ValueError, match=f"^{message}") as raised:
        load_manifests(content)
    assert (raised.value.__context__, "hunter2" in str(raised.value)) == (None, False)


def test_no_break_space_in_a_value_is_kept() -> None:
    """When a value contains or starts with a no-break space, it should be returned unchanged."""
    text = f'{YAML}spec:\n  a: 10\xa0km\n  b: \xa0x\n  c: |\n    \xa0y\n  d:\n  - "\xa0z"\n  - \u3000z\n'
    spec = load_manifests(text)[0]["spec"]
    assert spec == {"a": "10\xa0km", "b": "\xa0x", "c": "\xa0y\n", "d": ["\xa0z", "\u3000z"]}


def test_lone_surrogate_is_reported_by_position() -> None:
    """When a manifest contains a lone Unicode surrogate, `load_manifests` should report the line and column instead of
    raising UnicodeEncodeError, which would hold the whole manifest.
    """
    with pytest.raises(ValueError, match=r"^line 3, column 7: "):
        load_manifests(f"{YAML}spec: \udce9")


def test_aliases_are_copies() -> None:
    """When a manifest reuses labels through a YAML anchor (`&labels`, `*labels`), `load_manifests` should return
    separate copies, so that modifying one leaves the others unchanged.
    """
    first, second = load_manifests(f"{TYPED_LIST}- &one {{labels: &labels {{app: a}}, selector: *labels}}\n- *one")
    first["labels"]["version"] = "2"
    assert first["selector"] == second["labels"] == {"app": "a"}


def test_alias_limit_applies_across_documents(monkeypatch: pytest.MonkeyPatch) -> None:
    """When YAML aliases expand to more than MAX_ALIASED values in a whole file, `load_manifests` should raise, even if
    each single document is below that limit.
    """
    monkeypatch.setattr(kube_yaml, "MAX_ALIASED", 2000)
    document = f"{YAML}a: &a [{'1,' * 30}]\nb: [{'*a,' * 30}]\n---\n"
    assert len(load_manifests(document * 2)) == 2
    with pytest.raises(ValueError, match=r"^line 11: aliases repeat more than 2,000 values"):
        load_manifests(document * 3)


@pytest.mark.quick_cases(4)
@pytest.mark.parametrize(
    "text",
    [
        YAML + "a0: &a0 1\n" + "".join(f"a{n + 1}: &a{n + 1} {'[' * 150}*a{n}{']' * 150}\n" for n in range(10)),
        '{"a":' * 300 + "1" + "}" * 300,
        '{"a":' * 20_000 + "1" + "}" * 20_000,
    ],
    ids=["aliases", "JSON", "JSON beyond the recursion limit"],
)
def test_deep_nesting_raises_value_error(text: str) -> None:
    """When a YAML or JSON manifest is nested more than 200 levels deep, `load_manifests` should raise ValueError
    instead of RecursionError.
    """
    with pytest.raises(ValueError, match=r"^line 1\b.* nested more than 200 levels deep"):
        load_manifests(text)


def test_path_argument_is_rejected_with_a_hint() -> None:
    """When `load_manifests` gets a Path instead of the file's content, the TypeError should suggest `read_bytes`."""
    with pytest.raises(TypeError, match=r"text must be str or bytes, not \w+Path; .*read_bytes"):
        load_manifests(Path("site.yaml"))


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("anchored", ["TEXT", "{? TEXT : 1}"], ids=["value", "key"])
@pytest.mark.parametrize(("documents", "aliases"), [(1, 400), (4, 100)])
def test_aliases_of_long_strings_are_limited(anchored: str, documents: int, aliases: int) -> None:
    """When YAML aliases repeat a long string, `load_manifests` should accept an expansion to 50 MB. It should reject
    200 MB, even if that is spread over several documents.
    """
    head = f"{YAML}a: &a {anchored.replace('TEXT', 'x' * 5000)}\nb: &b [{'*a,' * 100}]\n"
    assert len(load_manifests(f"{head}c: [{'*b,' * 100}]")[0]["c"]) == 100
    with pytest.raises(ValueError, match=r"aliases repeat .* too much text"):
        load_manifests(f"{head}c: [{'*b,' * aliases}]\n---\n" * documents)
