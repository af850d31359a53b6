"""Keys that a model spells differently from the objects: other styles are read, and typos are named."""

from __future__ import annotations  # as in the modules of many users

import logging
from typing import Any, Literal

import attrs
import pytest

from informer import Duration, InformerFactory
from informer._models.read.reader import Reader, UnfitError
from tests.controller.operating import CONFIG_MAPS, WEBSITES
from tests.models.reading import LIBRARIES, REQUIRED, THINGS, make, named, problems, read, thing
from tests.models.writing import reconciled, run, written_back

each_kind = pytest.mark.parametrize("library", [*LIBRARIES, "TypedDict"])
derived_keys = pytest.mark.parametrize("library", ["attrs", "dataclass"])


def spec_class(library: str, **fields: tuple[Any, Any]) -> type:
    if library != "TypedDict":
        return make(library, "Spec", **fields)
    from typing import NotRequired, TypedDict

    hints = {name: hint if default is REQUIRED else NotRequired[hint] for name, (hint, default) in fields.items()}
    return TypedDict("Spec", hints)


def warnings(caplog) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno == logging.WARNING]


def read_all(model: type, *objects: Any) -> Reader:
    reader = Reader(model, THINGS)
    for value in objects:
        reader.read(thing(value))
    return reader


# ---------------------------------------------------------------------- an optional attribute with a typo


@each_kind
def test_typo_in_an_optional_attribute_warns_once(library, caplog):
    """When objects with a `refresh` field are decoded into a class that misspells this optional field as `refersh`, the
    library should log one warning that names both spellings.
    """
    model = spec_class(library, refersh=(Duration, Duration(minutes=10)))
    read_all(model, {"size": 1}, {})
    assert warnings(caplog) == []
    read_all(model, {"size": 1}, {"refresh": "1h"}, {"refresh": "2h", "new": 1}, {"refersch": "1h"})
    (text,) = warnings(caplog)
    assert text.startswith("Spec.refersh reads the key 'refersh', but an object has 'refresh' instead")
    assert "1h" not in text


@each_kind
def test_each_reader_of_a_class_warns_of_a_typo(library, caplog):
    """When several informers share a class with a typo, each should warn, whatever keys the others have seen."""
    model = spec_class(library, refersh=(int, 0))
    read_all(model, {"refersh": 1, "other": 1})
    read_all(model, {"refresh": 1})
    read_all(model, {"refresh": 1})
    assert len(warnings(caplog)) == 2


@pytest.mark.quick_cases(17)
@each_kind
@pytest.mark.parametrize(
    ("attribute", "key"),
    [
        ("nmae", "name"),
        ("node_nmae", "nodeName"),
        ("max_replcas", "maxReplicas"),
        ("drain_timeoutt", "drainTimeout"),
        ("tolerence", "tolerance"),
        ("imge", "image"),
        ("monitor_dealy", "monitor-delay"),
        ("pod_cdir", "podCIDR"),
    ],
)
def test_common_typos_are_detected(library, attribute, key, caplog):
    """When a model's attribute has a typo, such as `nmae` or `max_replcas`, a warning should name the JSON field that
    was probably meant (`name`, `maxReplicas`).
    """
    read_all(spec_class(library, **{attribute: (str, "")}), {key: "a"})
    (text,) = warnings(caplog)
    assert f"has {key!r} instead" in text


@pytest.mark.quick_cases(18)
@each_kind
@pytest.mark.parametrize(
    ("attribute", "key"),
    [
        ("version", "versions"),
        ("http_proxy", "httpsProxy"),
        ("enable", "enabled"),
        ("serve", "server"),
        ("min_replicas", "maxReplicas"),
        ("ingress", "egress"),
        ("run_as_uid", "runAsGid"),
        ("enable_tls", "enableMtls"),
        ("host_ipc", "hostICP"),
        ("port8080", "port8008"),
        ("image", "imageID"),
        ("header_value", "leaderValve"),
    ],
)
def test_related_field_names_are_not_typos(library, attribute, key, caplog):
    """When a model class declares `min_replicas` and an object has only the similar but distinct field `maxReplicas`,
    decoding should not warn that the class has a typo.
    """
    read_all(spec_class(library, **{attribute: (str, "")}), {key: "a"})
    assert warnings(caplog) == []


@each_kind
def test_similar_key_is_not_a_typo_once_the_declared_key_is_seen(library, caplog):
    """When a class declares `header` and an object has only `leader`, the decoder normally warns of a typo. It should
    not warn if an earlier object did have `header`.
    """
    model = spec_class(library, header=(str, ""))
    read_all(model, {"header": "a", "leader": "b"}, {"leader": "b"})
    read_all(model, {"header": "a", "other": 1}, {"leader": "b"})
    read_all(spec_class(library, header=(str, ""), leader=(str, "")), {"leader": "b", "other": 1})
    assert warnings(caplog) == []


@pytest.mark.parametrize("library", ["attrs", "msgspec"])
def test_exactly_matching_object_prevents_later_typo_warnings(library, caplog):
    """When `{"header": "a"}` and then `{"leader": "b"}` are decoded into a class with a `header` attribute, the library
    should not warn that `header` might be a typo for `leader`.
    """
    read_all(spec_class(library, header=(str, "")), {"header": "a"}, {"leader": "b"})
    assert warnings(caplog) == []


@pytest.mark.parametrize("mode", ["before", "wrap"])
def test_renaming_validator_suppresses_typo_warnings(mode, caplog):
    """When a pydantic model's validator renames the JSON field `referer` to match the attribute `referrer`, the decoder
    should not warn that the two similar names may be a typo. A key in another style that it does not rename is invalid.
    """
    pydantic = pytest.importorskip("pydantic")

    class Spec(pydantic.BaseModel):
        monitor_delay: int = 0
        referrer: str = ""

        @pydantic.model_validator(mode=mode)
        @classmethod
        def _renamed(cls, value: Any, then: Any) -> Any:
            value = {"monitor_delay": value.get("monitor-delay", 0), "referrer": value.get("referer", "")}
            return then(value) if mode == "wrap" else value

    assert read(Spec, {"monitor-delay": 5, "referer": "a"}).referrer == "a"
    assert warnings(caplog) == []
    assert [problem.path for problem in problems(Spec, {"Referrer": "a"})] == [("Referrer",)]


# ---------------------------------------------------------------------- a required attribute with a typo


@each_kind
async def test_typo_in_a_required_attribute_is_blamed_on_the_class(server, library, caplog):
    """When objects fail to decode because a user's class misspells the required field `domain` as `domian`, the
    informer should log the likely typo, and not advise patching the objects.
    """
    for name in "ab":
        server.create(WEBSITES, {"metadata": {"name": name, "namespace": "shop"}, "spec": {"domain": "a.test"}})
    model = make("attrs", spec=(spec_class(library, domian=(str, REQUIRED)), REQUIRED))
    async with server.api_client() as api, InformerFactory(api) as factory:
        informer = factory.informer(WEBSITES, model=model)
        await factory.wait_for_sync(timeout=10)
        assert [entry.fix_commands() for entry in informer.lister.withheld()] == [(), ()]
    assert "spec.domian: required and missing; the object has the similar key 'domain'" in caplog.text
    assert "check whether the model misspells 'domian'" in caplog.text
    assert "kubectl patch" not in caplog.text


@each_kind
@pytest.mark.parametrize(
    ("attribute", "key", "is_named"),
    [
        ("replica", "replicas", True),
        ("uri", "url", True),
        ("id", "ip", False),
        ("minimum", "maximum", False),
    ],
)
def test_missing_field_names_a_similar_key(library, attribute, key, is_named):
    """When a typed class requires `replica` but an object has `replicas`, decoding should fail with an error that
    points out the similar name.
    """
    (problem,) = problems(spec_class(library, **{attribute: (int, REQUIRED)}), {key: 1})
    assert problem.reason == "required and missing" + f"; the object has the similar key {key!r}" * is_named
    assert bool(problem.no_command) == is_named


@each_kind
def test_missing_field_is_not_called_a_typo_of_another_declared_field(library):
    """When a class declares both `port` and `ports` and an object has only `ports`, the decoding error should simply
    say that `port` is missing, without calling the similar name a typo.
    """
    both = spec_class(library, port=(int, REQUIRED), ports=(int, 0))
    assert [problem.reason for problem in problems(both, {"ports": 1})] == ["required and missing"]
    (null,) = problems(spec_class(library, port=(int, REQUIRED)), {"port": None, "ports": 1})
    assert (null.reason, null.no_command) == ("required and missing", "")


@each_kind
def test_kubectl_patch_is_suggested_if_only_one_object_has_the_typo(library):
    """When one object spells the required field `domain` correctly and a later object misspells it as `domian`, the
    library should suggest repairing the later object with `kubectl patch`.
    """
    reader = read_all(spec_class(library, domain=(str, REQUIRED)), {"domain": "a", "other": 1})
    with pytest.raises(UnfitError) as caught:
        reader.read(thing({"domian": "a"}))
    (problem,) = caught.value.problems
    assert (problem.reason, problem.no_command) == ("required and missing; the object has the similar key 'domian'", "")


def test_typo_in_a_union_tag_names_the_similar_key():
    """When the classes of a union misspell their discriminator field as `tpye`, decoding an object that has `type`
    should fail with an error that points out the similar name.
    """
    cat, dog = (make("attrs", tpye=(Literal[tag], REQUIRED)) for tag in ("cat", "dog"))
    (problem,) = problems(make("attrs", pet=(cat | dog, REQUIRED)), {"pet": {"type": "cat"}})
    assert "the similar key 'type'" in problem.reason
    assert problem.no_command


# ---------------------------------------------------------------------- hyphens


@derived_keys
def test_hyphenated_json_field_matches_a_snake_case_attribute(library, caplog):
    """When an attrs class or dataclass declares `monitor_delay`, decoding should fill it from the JSON field
    `monitor-delay`. Leading hyphens are not word separators, so `--verbose` should not match an attribute `verbose`.
    """
    model = make(library, monitor_delay=(int, 0), verbose=(bool, False))
    assert read(model, {"monitor-delay": 5, "--verbose": True}) == model(monitor_delay=5)
    assert named(model, {"monitor-delay": "5"}) == [("monitor-delay", '"5"')]
    assert warnings(caplog) == []


@pytest.mark.quick_cases(2)
@derived_keys
@pytest.mark.parametrize("key", ["monitorDelay", "monitor_delay", "MONITOR_DELAY"])
async def test_key_without_hyphens_takes_precedence(server, library, key):
    """When a model class declares `monitor_delay` and an object has both `monitor-delay` and `monitorDelay`, decoding
    and `Context.patch_status` should both use the field without hyphens.
    """
    model = make(library, monitor_delay=(int, 0))
    reader = read_all(model, {"monitor-delay": 1})
    assert reader.read(thing({"monitor-delay": "ignored", key: 2})).monitor_delay == 2
    stored = await written_back(server, model, {"monitor-delay": 1, key: 2}, lambda s: setattr(s, "monitor_delay", 3))
    assert stored == {"monitor-delay": 1, key: 3}


@pytest.mark.quick_cases(1)
@derived_keys
@pytest.mark.parametrize("call", ["patch_status", "apply"])
async def test_patch_and_apply_keep_hyphenated_field_names(server, library, call):
    """When an object's JSON field `monitor-delay` is decoded into the attribute `monitor_delay` and a reconciler
    changes it, a patch or apply should write the new value under the hyphenated name.
    """
    probe = make(library, monitor_delay=(int, 0))
    model = make(library, monitor_delay=(int, 0), probes=(list[probe], REQUIRED))

    def change(spec):
        spec.monitor_delay = spec.probes[0].monitor_delay = 9
        spec.probes.append(probe(monitor_delay=7))

    stored = await written_back(server, model, {"monitor-delay": 1, "probes": [{"monitor-delay": 2}]}, change, call)
    assert stored == {"monitor-delay": 9, "probes": [{"monitor-delay": 9}, {"monitor-delay": 7}]}


@derived_keys
async def test_applied_config_map_does_not_inherit_hyphenated_field_names(server, library, caplog):
    """When `Context.apply` creates a ConfigMap from a typed class, it should write the attribute `log_level` in the
    default camelCase, even if the same class was used to decode `log-level` from a custom resource.
    """
    settings = make(library, "Settings", log_level=(str, "info"))
    child = {"metadata": {"name": "c"}, "data": settings(log_level="warn")}
    model = make(library, spec=(settings, REQUIRED))
    await reconciled(server, model, {"log-level": "debug"}, lambda _, context: context.apply(CONFIG_MAPS, child))
    assert server.get(CONFIG_MAPS, "c", namespace="shop")["data"] == {"logLevel": "warn"}
    assert "other objects have 'log-level'. To fix it, name the key" in caplog.text


@pytest.mark.parametrize(("keys", "written"), [(["pod-ip"], "podIp"), (["pod-ip", "podIP"], "podIP")])
async def test_patch_does_not_copy_hyphenated_field_names_from_another_resource(server, keys, written):
    """When `Context.patch` adds a field to a custom resource, it should use the default camelCase, not a hyphenated
    spelling seen in a ConfigMap. The library otherwise reuses spellings that it has decoded, such as `podIP`.
    """
    data = make("attrs", "Data", pod_ip=(str, ""))
    for n, key in enumerate(keys):
        server.create(CONFIG_MAPS, {"metadata": {"name": f"c{n}", "namespace": "shop"}, "data": {key: "a"}})
    server.create(WEBSITES, {"metadata": {"name": "a", "namespace": "shop"}, "spec": {}})
    others = {CONFIG_MAPS: make("attrs", data=(data, REQUIRED))}
    stored = await run(server, make("attrs"), lambda _, context: context.patch({"spec": data(pod_ip="b")}), others)
    assert stored["spec"] == {written: "b"}


async def test_new_item_prefers_the_key_without_hyphens(server):
    """When a reconciler appends a list item with a `pod_ip` attribute, and existing items spell it both `podIP` and
    `pod-ip`, `Context.patch_status` should write the new item with `podIP`.
    """
    probe = make("attrs", "Probe", pod_ip=(str, ""))
    spec = make("attrs", probes=(list[probe], REQUIRED))
    probes = [{"podIP": "a"}, {"pod-ip": "b"}]
    stored = await written_back(server, spec, {"probes": probes}, lambda spec: spec.probes.append(probe(pod_ip="c")))
    assert stored["probes"] == [*probes, {"podIP": "c"}]


@derived_keys
async def test_class_used_only_for_patching_leaves_hyphenated_fields_alone(server, library):
    """When a class is used only for patching and never for decoding, `Context.patch` should not assume that its
    attribute `log_level` means an existing `log-level` field. It should write the default camelCase name, `logLevel`.
    """
    settings = make(library, "Settings", log_level=(str, "info"), log_file=(str | None, None))
    theirs = {"log-level": "debug", "log-file": "a.log"}
    stored = await reconciled(server, make("attrs"), theirs, lambda _, context: context.patch({"spec": settings()}))
    assert stored["spec"] == theirs | {"logLevel": "info"}


async def test_key_claimed_by_another_attribute_is_not_matched(server):
    """When an attrs class explicitly maps the JSON field `monitor-delay` to one attribute, the library should not also
    map that field to a second attribute named `monitor_delay`.
    """

    @attrs.define
    class Spec:
        monitor_delay: int = 0
        legacy: int | None = attrs.field(default=None, metadata={"json": "monitor-delay"})

    def migrate(spec):
        assert spec.monitor_delay == 0
        spec.monitor_delay, spec.legacy = spec.legacy + 1, None

    assert await written_back(server, Spec, {"monitor-delay": 5}, migrate, "apply") == {
        "monitor-delay": 5,
        "monitorDelay": 6,
    }


def test_typo_in_a_later_pydantic_attribute_warns(caplog):
    """When a pydantic model's second attribute is misspelled `refersh` and an object has `refresh`, decoding should log
    a warning about the typo. The check must not stop at the first attribute.
    """
    read(make("pydantic", "Later", size=(int, 0), refersh=(int, 0)), {"refresh": 1})
    assert "refersh" in caplog.text


def test_json_name_first_seen_in_a_later_object_is_remembered():
    """When several objects are decoded and only the last has the field `maxReplicas`, the decoder should still remember
    that spelling for the attribute `max_replicas`, so that later patches can use it.
    """
    model = make("attrs", max_replicas=(int, 0))
    reader = Reader(model, THINGS)
    for value in ({}, {}, {"maxReplicas": 1}):
        reader.read(thing(value))
    assert reader.spellings(model, "max_replicas") == {"maxReplicas"}


async def test_each_item_keeps_its_own_key_spelling(server):
    """When one list item spells a field `podIP` and another spells it `podIp`, and a reconciler changes both values,
    `Context.patch_status` should keep each item's spelling.
    """
    item = make("attrs", name=(str, ""), pod_ip=(str, ""))
    stored = {"items": [{"name": "a", "podIP": "1"}, {"name": "b", "podIp": "2"}]}

    def change(spec):
        for one in spec.items:
            one.pod_ip += "0"

    found = await written_back(server, make("attrs", items=(list[item], REQUIRED)), stored, change)
    assert found == {"items": [{"name": "a", "podIP": "10"}, {"name": "b", "podIp": "20"}]}


@pytest.mark.parametrize(("hint", "default"), [(tuple[str, ...], ("a",)), (dict[str, str], {"a": "b"})])
async def test_data_copied_to_a_config_map_keeps_its_capitalization(server, hint, default):
    """When a reconciler copies part of a custom resource's typed spec into a ConfigMap, `Context.apply` should keep the
    original capitalization of field names such as `MaxReplicas`.
    """
    data = make("attrs", max_replicas=(str, ""))
    spec = make("attrs", extras=(hint, default), data=(data, REQUIRED))

    def act(site, context):
        return context.apply(CONFIG_MAPS, {"metadata": {"name": "c"}, "data": site.spec.data})

    found = await reconciled(
        server, make("attrs", spec=(spec, REQUIRED)), {"extras": None, "data": {"MaxReplicas": "2"}}, act
    )
    assert found["spec"]["extras"] is None
    assert server.objects(CONFIG_MAPS)[0]["data"] == {"MaxReplicas": "2"}


@derived_keys
def test_missing_field_error_uses_the_json_name_seen_in_earlier_objects(library):
    """When the decoder has learned from one object that the required attribute `base_url` is `baseURL` in JSON, its
    error for an object without that field should also say `baseURL`.
    """
    reader = Reader(make(library, base_url=(str, REQUIRED)), THINGS)
    reader.read(thing({"baseURL": "a"}))
    with pytest.raises(UnfitError) as caught:
        reader.read(thing({}))
    assert [problem.path for problem in caught.value.problems] == [("baseURL",)]
