"""A pydantic serializer that reorders or filters a list does not move data from one item to another."""

import dataclasses
import enum
from datetime import date
from typing import Annotated, Any, TypedDict

import pytest

from informer import Duration
from informer._models.write.pydantic_json import dump
from tests.models.editing import edited
from tests.models.reading import REQUIRED, make

pydantic = pytest.importorskip("pydantic")
patched = pytest.importorskip("tests.models.write.test_pydantic_json").patched  # it needs pydantic too


Login = enum.StrEnum("Login", ["BASIC", "TOKEN"])


def by_host(rules):
    return sorted(rules, key=lambda rule: dict(rule)["host"])


def lowered(rules):
    return [{"host": dict(rule)["host"].lower()} for rule in rules]


def with_catch_all(rules):
    return rules if dict(rules[-1])["host"] == "z" else [*rules, {"host": "z"}]


def rename(rule, host):
    (rule if isinstance(rule, dict) else vars(rule))["host"] = host


@pytest.fixture(params=["TypedDict", "BaseModel"])
def rule(request):
    if request.param == "TypedDict":
        return TypedDict("Rule", {"host": str})
    return make("pydantic", "Rule", host=(str, REQUIRED))


@pytest.fixture(params=["field", "map", "root"])
def edit(request, server, rule):
    """Return a function that edits the rules `b`, `c` and `z`, and returns each stored host with its undeclared `auth`."""

    async def run(serializer, change):
        hint = Annotated[list[rule], pydantic.PlainSerializer(serializer)]
        rules = [{"host": host, "auth": host.upper()} for host in "bcz"]
        hint, stored, rules_in = {
            "field": (hint, rules, lambda value: value),
            "map": (dict[str, hint], {"k": rules}, lambda value: value["k"]),
            "root": (pydantic.RootModel[hint], rules, lambda value: getattr(value, "root", value)),
        }[request.param]
        cls = make("pydantic", rules=(hint, REQUIRED))
        spec = await edited(server, cls, {"rules": stored}, lambda spec: change(rules_in(spec.rules)))
        return " ".join(one["host"] + one.get("auth", "") for one in rules_in(spec["rules"]))

    return run


@pytest.mark.quick_cases(3)
@pytest.mark.parametrize(
    ("serializer", "expected"), [(by_host, "a bB cC zZ"), (lambda rules: rules[::-1], "a zZ cC bB")]
)
async def test_item_is_appended_to_a_reordered_list(edit, rule, serializer, expected):
    """When a serializer reorders a list that has a new item, the old items should keep their own undeclared fields."""
    assert await edit(serializer, lambda rules: rules.append(rule(host="a"))) == expected


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("serializer", "expected"),
    [
        pytest.param(by_host, "XC YB zZ", id="sorts"),
        pytest.param(lambda rules: by_host(lowered(rules)), "xC yB zZ", id="rewrites and sorts"),
        pytest.param(lambda rules: [one for one in rules if dict(one)["host"] != "Y"], "XC zZ", id="filters"),
        pytest.param(lambda rules: rules, "YB XC zZ", id="keeps"),
        pytest.param(lowered, "yB xC zZ", id="rewrites"),
        pytest.param(with_catch_all, "YB XC zZ", id="completes"),
        pytest.param(lambda rules: [rules[0], rules[1], rules[2]], "YB XC zZ", id="needs every item"),
    ],
)
async def test_items_are_changed_in_place(edit, serializer, expected):
    """When items of a list with a serializer are changed in place, each should keep its own undeclared fields."""

    def change(rules):
        rename(rules[0], "Y")
        rename(rules[1], "X")

    assert await edit(serializer, change) == expected


async def test_secrets_stay_with_their_keys(server):
    """When a serializer reorders a map only in JSON mode, each secret should be written under its own key."""
    by_key = pydantic.WrapSerializer(lambda value, write: dict(sorted(write(value).items())), when_used="json")

    class Spec(pydantic.BaseModel):
        tokens: Annotated[dict[str, pydantic.SecretStr], by_key]

    tokens = {"b": "B", "a": "A"}
    assert await patched(server, Spec(tokens=tokens)) == {"tokens": tokens}


@pytest.mark.parametrize(
    ("hint", "keys"),
    [
        (bytes, [b"a", b"b"]),
        (Annotated[int, pydantic.PlainSerializer(lambda n: n + 1, when_used="json")], [0, 1]),
        (Annotated[Login, pydantic.PlainSerializer(str.title, when_used="json")], ["basic", "token"]),
    ],
    ids=["bytes", "serializer of a scalar", "serializer of an enum"],
)
def test_secrets_stay_in_place_if_no_serializer_can_reorder_their_list(hint, keys):
    """When the items of a list differ between pydantic's two modes, each should still be written with its own secret."""
    item = make("pydantic", "Item", key=(hint, REQUIRED), password=(pydantic.SecretStr, REQUIRED))
    cls = make("pydantic", items=(list[item], REQUIRED))
    instance = cls(items=[item(key=key, password=f"p{n}") for n, key in enumerate(keys)])
    assert [one["password"] for one in dump(instance, exclude_none=False, is_read=False)["items"]] == ["p0", "p1"]


@pytest.mark.parametrize(
    ("hint", "keys"),
    [(bytes, [b"b", b"a"]), (pydantic.Base64Bytes, [b"Yg==", b"YQ=="]), (Duration, ["2m", "1m"])],
    ids=["bytes", "base64", "duration"],
)
def test_secrets_stay_in_place_if_only_bytes_or_a_duration_tell_them_apart(hint, keys):
    """When a model's serializer only drops None, each item and each key of a map should keep its own secret."""
    item = make("pydantic", "Item", key=(hint, REQUIRED), password=(pydantic.SecretStr, REQUIRED))

    class Spec(pydantic.BaseModel):
        items: list[item]
        by_key: dict[hint, pydantic.SecretStr]

        @pydantic.model_serializer(mode="wrap")
        def _without_none(self, write):
            return {key: value for key, value in write(self).items() if value is not None}

    by_key = {key: f"p{n}" for n, key in enumerate(keys)}
    spec = Spec(items=[item(key=key, password=password) for key, password in by_key.items()], by_key=by_key)
    written = dump(spec, exclude_none=False, is_read=True)
    assert [one["password"] for one in written["items"]] == [*written["by_key"].values()] == ["p0", "p1"]


def test_secrets_of_items_that_are_sorted_by_their_written_duration():
    """When a serializer sorts by a duration, whose string sorts differently, it should raise instead of guessing."""
    item = make("pydantic", "Item", ttl=(Duration, REQUIRED), password=(pydantic.SecretStr, REQUIRED))
    by_ttl = pydantic.WrapSerializer(lambda items, write: sorted(write(items), key=lambda one: one["ttl"]))
    cls = make("pydantic", items=(Annotated[list[item], by_ttl], REQUIRED))
    with pytest.raises(TypeError, match="get_secret_value"):
        dump(cls(items=[item(ttl=ttl, password=ttl) for ttl in ("2m", "10m")]), exclude_none=False, is_read=False)


def test_lists_are_not_compared_without_a_serializer(monkeypatch):
    """When a class with secrets has no serializer, it should not compare the order of its lists in the two modes."""
    monkeypatch.setattr("informer._models.write.pydantic_secrets.may_be_reordered", lambda *_: pytest.fail("compared"))
    cls = make("pydantic", items=(list[Database], REQUIRED))
    written = dump(cls(items=[Database(host=host, password=host) for host in "ab"]), exclude_none=False, is_read=False)
    assert [one["password"] for one in written["items"]] == ["a", "b"]


def test_secrets_of_items_that_refer_to_their_parent():
    """When an excluded field of an item refers to the instance that holds it, it should write the items' secrets."""

    class Replica(Database):
        parent: Any = pydantic.Field(None, exclude=True)

    instance = make("pydantic", items=(list[Replica], REQUIRED))(items=[Replica(host=h, password=h) for h in "ab"])
    for item in instance.items:
        item.parent = instance
    written = dump(instance, exclude_none=False, is_read=False)
    assert [(one["host"], one["password"]) for one in written["items"]] == [("a", "a"), ("b", "b")]


class Database(pydantic.BaseModel):
    host: str
    password: pydantic.SecretStr
    rank: int = 0


def written_with(serializer, hint, value):
    """Return the JSON of a value whose serializer runs only in JSON mode."""
    cls = make("pydantic", it=(Annotated[hint, pydantic.WrapSerializer(serializer, when_used="json")], REQUIRED))
    return dump(cls(it=value), exclude_none=False, is_read=False)["it"]


def sorted_and_renamed(items, write):
    return [one | {"host": f"{one['host']}.svc"} for one in by_host(write(items))]


@pytest.mark.parametrize(
    ("hint", "serializer", "value"),
    [
        (list[Database], sorted_and_renamed, [{"host": host, "password": f"p{host}"} for host in "ba"]),
        (
            dict[str, pydantic.SecretStr],
            lambda entries, write: {key.upper(): one for key, one in sorted(write(entries).items())},
            {"b": "pb", "a": "pa"},
        ),
        (
            dict[int, pydantic.SecretStr],
            lambda entries, write: dict(sorted(write(entries).items())),
            {2: "p2", 1: "p1"},
        ),
    ],
    ids=["list", "map", "map with numbers"],
)
def test_secrets_of_items_that_nothing_tells_apart(hint, serializer, value):
    """When JSON mode sorts items with secrets and rewrites what identifies them, it should raise instead of guessing."""
    with pytest.raises(TypeError, match=r"make its serializer call get_secret_value\(\)"):
        written_with(serializer, hint, value)


def test_secrets_of_items_in_an_any_field():
    """When such a serializer belongs to a model in an `Any` field, it should raise too."""
    hint = Annotated[list[Database], pydantic.WrapSerializer(sorted_and_renamed, when_used="json")]
    inner = make("pydantic", items=(hint, REQUIRED))(items=[{"host": host, "password": f"p{host}"} for host in "ba"])
    with pytest.raises(TypeError, match="get_secret_value"):
        dump(make("pydantic", it=(Any, None))(it=inner), exclude_none=False, is_read=False)


def test_serializer_that_renames_items_may_reveal_their_secrets():
    """When a serializer that sorts and renames items calls `get_secret_value()`, each should get its own secret."""
    revealed = lambda items, _: {f"{one.host}.svc": one.password.get_secret_value() for one in by_host(items)}
    items = [Database(host=host, password=f"p{host}") for host in "ba"]
    assert written_with(revealed, list[Database], items) == {"a.svc": "pa", "b.svc": "pb"}


@pytest.mark.parametrize("hosts", ["a", "ab"])
def test_secrets_stay_in_place_if_an_unchanged_field_tells_the_items_apart(hosts):
    """When JSON mode renames a single item, or items with distinct ranks, each should keep its own secret."""
    items = [Database(host=host, password=f"p{host}", rank=n) for n, host in enumerate(hosts)]
    written = written_with(sorted_and_renamed, list[Database], items)
    assert [(one["host"], one["password"]) for one in written] == [(f"{host}.svc", f"p{host}") for host in hosts]


def test_secrets_stay_in_place_if_a_serializer_rewrites_only_a_date():
    """When JSON mode rewrites a date beside the name, in a nested object of each item, each should keep its secret."""
    year = Annotated[date, pydantic.PlainSerializer(lambda day: day.year, when_used="json")]
    key = make("pydantic", "Key", name=(str, REQUIRED), expires=(year, REQUIRED))
    item = make("pydantic", "Item", key=(key, REQUIRED), password=(pydantic.SecretStr, REQUIRED))
    items = [{"key": {"name": name, "expires": "2030-01-31"}, "password": f"p{name}"} for name in "ba"]
    written = written_with(lambda items, write: write(items), list[item], items)
    assert written == [{"key": {"name": name, "expires": 2030}, "password": f"p{name}"} for name in "ba"]


@pytest.mark.parametrize(
    ("hint", "serializer", "value", "expected"),
    [
        (dict[int, pydantic.SecretStr], lambda entries, write: write(entries), {2: "b", 1: "a"}, {"2": "b", "1": "a"}),
        (
            dict[str, pydantic.SecretStr],
            lambda entries, write: {key.replace("a", "z"): one for key, one in reversed(write(entries).items())},
            {"a": "pa", "b": "pb"},
            {"z": "pa", "b": "pb"},
        ),
    ],
    ids=["numbers in their order", "one renamed key"],
)
def test_secrets_of_a_map_whose_keys_are_in_no_doubt(hint, serializer, value, expected):
    """When JSON mode only turns keys into strings, or renames a single one, each key should keep its own secret."""
    assert written_with(serializer, hint, value) == expected


@pytest.mark.parametrize("other", [str, make("pydantic", "Port", number=(int, 0))], ids=["strings", "objects"])
def test_secrets_stay_in_place_if_only_another_list_has_a_serializer(other):
    """When JSON mode gives each item its neighbour's number, and another list is sorted, each should keep its secret."""
    number = Annotated[int, pydantic.PlainSerializer(lambda n: n + 1, when_used="json")]
    item = make("pydantic", "Item", number=(number, REQUIRED), password=(pydantic.SecretStr, REQUIRED))
    tags = Annotated[list[other], pydantic.PlainSerializer(lambda tags: tags[::-1])]
    cls = make("pydantic", items=(list[item], REQUIRED), tags=(tags, REQUIRED))
    instance = cls(items=[item(number=n, password=f"p{n}") for n in range(3)], tags=[])
    written = dump(instance, exclude_none=False, is_read=False)["items"]
    assert [one["password"] for one in written] == ["p0", "p1", "p2"]


async def test_item_that_a_serializer_names_by_its_position(server):
    """When a serializer names an item after its index, that item's bytes should be encoded like those of any other."""
    step = make("pydantic", "Step", name=(str, ""), ca=(bytes, REQUIRED))
    named = lambda steps, write: [one | {"name": one["name"] or f"step-{n}"} for n, one in enumerate(write(steps))]
    cls = make("pydantic", steps=(Annotated[list[step], pydantic.WrapSerializer(named)], REQUIRED))
    stored = await patched(server, cls(steps=[step(name="first", ca=b"cert"), step(ca=b"cert")]))
    assert stored["steps"] == [{"name": "first", "ca": "Y2VydA=="}, {"name": "step-1", "ca": "Y2VydA=="}]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize("rule", ["BaseModel"], indirect=True)
async def test_item_that_a_serializer_adds_in_place_of_another(edit):
    """When a serializer drops one item and adds another, the new one should not get the other's undeclared fields."""

    def serializer(rules):
        kept = [one for one in rules if dict(one)["host"] != "Y"]
        return [*kept, {"host": "n"}] if kept and len(kept) < len(rules) else kept

    assert await edit(serializer, lambda rules: rename(rules[0], "Y")) == "cC zZ n"


@pytest.mark.parametrize(
    "serializer",
    [by_host, lambda items: [{**dict(one), "host": f"db-{n}"} for n, one in enumerate(items)]],
    ids=["sorts", "names by position"],
)
def test_secrets_of_items_that_seem_reordered(serializer):
    """When JSON mode may have either sorted or renamed items with secrets, it should raise instead of guessing."""
    item = make("pydantic", "Item", host=(str, REQUIRED), password=(pydantic.SecretStr, REQUIRED))
    hint = Annotated[list[item], pydantic.PlainSerializer(serializer, when_used="json")]
    instance = make("pydantic", items=(hint, REQUIRED))(items=[item(host=f"db-{n}", password=f"p{n}") for n in (1, 0)])
    with pytest.raises(TypeError, match="get_secret_value"):
        dump(instance, exclude_none=False, is_read=False)


@pytest.mark.parametrize(
    ("when_used", "serializer", "expected"),
    [
        ("always", lambda items: sorted(items, key=lambda one: one.rank), ["p0", "p1"]),
        ("json", list, ["p1", "p0"]),
        ("json", lambda items: [{"password": one.password.get_secret_value()} for one in items[::-1]], ["p0", "p1"]),
    ],
    ids=["sorts in both modes", "keeps the order", "reveals the secrets"],
)
def test_numbered_items_whose_secrets_are_in_no_doubt(when_used, serializer, expected):
    """When a serializer leaves no doubt which secret belongs to a numbered item, the list should be written."""
    item = make("pydantic", "Item", rank=(int, REQUIRED), password=(pydantic.SecretStr, REQUIRED))
    hint = Annotated[list[item], pydantic.PlainSerializer(serializer, when_used=when_used)]
    instance = make("pydantic", items=(hint, REQUIRED))(items=[item(rank=n, password=f"p{n}") for n in (1, 0)])
    assert [one["password"] for one in dump(instance, exclude_none=False, is_read=False)["items"]] == expected


def test_items_that_only_the_serializer_of_their_list_can_write():
    """When a serializer adds to a list whose items have no JSON of their own, its result should be written."""
    item = make("pydantic", "Item", data=(bytes, REQUIRED))
    in_hex = pydantic.PlainSerializer(lambda items: [{"data": ""}, *({"data": one.data.hex()} for one in items)])
    cls = make("pydantic", items=(Annotated[list[item], in_hex], REQUIRED))
    written = dump(cls(items=[item(data=b"\xff")]), exclude_none=False, is_read=False)
    assert written == {"items": [{"data": ""}, {"data": "ff"}]}


async def test_serializer_of_a_model_that_reads_another_field(server):
    """When a model's serializer needs all its fields to renumber items, each should keep its own undeclared fields."""
    item = make("pydantic", "Item", index=(int, REQUIRED))

    class Spec(pydantic.BaseModel):
        base: int
        items: Annotated[
            list[item], pydantic.AfterValidator(lambda items: [item(index=one.index - 1) for one in items])
        ]

        @pydantic.model_serializer(mode="wrap")
        def _renumbered(self, write):
            written = write(self)
            return written | {"items": [{"index": one["index"] + written["base"]} for one in written["items"]]}

    stored = {"base": 1, "items": [{"index": n + 1, "x": n} for n in range(3)]}
    spec = await edited(server, Spec, stored, lambda spec: setattr(spec.items[2], "index", 7))
    assert [one["x"] for one in spec["items"]] == [0, 1, 2]


@pytest.mark.parametrize("serializer", [list, by_host])
def test_serializer_is_not_called_for_each_item(serializer):
    """When a serializer keeps the order of a long list or only sorts it, it should be called only a few times."""
    calls = []
    item = make("pydantic", "Item", host=(str, REQUIRED))
    counted = pydantic.PlainSerializer(lambda items: calls.append(items) or serializer(items))
    cls = make("pydantic", items=(Annotated[list[item], counted], REQUIRED))
    dump(cls(items=[item(host=f"h{n}") for n in range(100)]), exclude_none=False, is_read=False)
    assert len(calls) <= 3


def test_sorted_items_without_their_nulls_are_not_written_one_by_one():
    """When an apply omits the None in each item of a sorted list, it should call the serializer only a few times."""
    calls = []
    item = make("pydantic", "Item", host=(str, REQUIRED), note=(str | None, None))
    counted = pydantic.PlainSerializer(lambda items: calls.append(items) or by_host(items))
    cls = make("pydantic", items=(Annotated[list[item], counted], REQUIRED))
    written = dump(cls(items=[item(host=f"h{n}") for n in range(100)]), exclude_none=True, is_read=False)["items"]
    assert [one.instance.host for one in written] == [one["host"] for one in written]
    assert len(calls) <= 3


def test_nested_dataclass_may_rely_on_its_parents_config():
    """When a dataclass has a type that only its parent model allows, it should be written without a schema of its own."""

    class Foreign:
        pass

    @dataclasses.dataclass
    class Placement:
        zone: str
        toleration: Foreign | None = None

    class Spec(pydantic.BaseModel, arbitrary_types_allowed=True):
        placement: Placement

    written = dump(Spec(placement=Placement("a")), exclude_none=True, is_read=False)
    assert written == {"placement": {"zone": "a"}}
