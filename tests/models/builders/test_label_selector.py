"""`LabelSelector`: which selectors are valid, what they select, and how they are written back."""

import copy
import pickle

import pytest

from informer import InformerFactory, InformerOptions, LabelSelector, checks
from informer._core.invalid.quarantined import summarize_safely
from tests.controller.operating import WEBSITES, website
from tests.models.editing import edited, setting
from tests.models.reading import REQUIRED, each_library, make, problems, read
from tests.models.selector_cases import INVALID, LABELS, VALID, expression
from tests.models.writing import reconciled_status, written_status

WEB = {"matchLabels": {"app": "web"}}
HAS_TIER = expression("tier", "Exists")


def spec_class(library, hint=LabelSelector):
    return make(library, "Spec", selector=(hint, REQUIRED), size=(int, 0))


def parse(selector):
    return read(spec_class("attrs"), {"selector": selector}).selector


@pytest.mark.quick_cases(1)
@each_library
def test_valid_selectors_select_by_the_rules_of_kubernetes(library):
    """When a selector is valid, it should match exactly the labels that Kubernetes selects with it."""
    for selector, names in VALID:
        found = read(spec_class(library), {"selector": selector}).selector
        assert {name for name, labels in LABELS.items() if found.matches(labels)} == names, selector


@pytest.mark.quick_cases(1)
@each_library
def test_invalid_selectors_are_explained_to_the_owner(library):
    """When a selector is malformed, it should make the object invalid, with a reason that the owner may read."""
    for selector, reason in INVALID:
        summary = summarize_safely(problems(spec_class(library), {"selector": selector}))
        assert summary.startswith(f"selector is invalid: not a label selector: {reason}"), selector


@each_library
@pytest.mark.parametrize("selector", [{"app": "web"}, {"app": None}, {**WEB, "matchExpresions": []}], ids=str)
def test_unknown_field_does_not_widen_a_selector(library, selector):
    """When a selector is a plain map or has a misspelled field, it should be invalid wherever the class declares it."""

    class Subclass(LabelSelector):
        pass

    for hint in (LabelSelector, LabelSelector | None, Subclass):
        assert problems(spec_class(library, hint), {"selector": selector})[0].path == ("selector",)
    assert problems(spec_class(library, list[LabelSelector]), {"selector": [WEB, selector]})[0].path == ("selector", 1)


@each_library
def test_null_label_value_is_invalid(library):
    """When a label's value is null, it should be invalid, because dropping the label would select more objects."""
    assert problems(spec_class(library), {"selector": {"matchLabels": {"app": None}}})


@each_library
def test_union_accepts_a_plain_map(library):
    """When a field may be a selector or a plain map, it should read each as what it is."""
    cls = spec_class(library, LabelSelector | dict[str, str])
    assert read(cls, {"selector": WEB}).selector == LabelSelector({"app": "web"})
    assert read(cls, {"selector": {"app": "web"}}).selector == {"app": "web"}


def test_constructor_validates_and_freezes():
    """When a program builds a selector, it should equal the one that is read, and be just as strict and immutable."""
    built = LabelSelector({"app": "web"}, HAS_TIER["matchExpressions"])
    assert built.matches({"app": "web", "tier": "db"})
    assert not built.matches(None)
    assert str(built) == "app=web,tier"
    assert {built, parse(WEB | HAS_TIER), copy.deepcopy(built), pickle.loads(pickle.dumps(built))} == {built}
    with pytest.raises(TypeError):
        built.match_labels["app"] = "db"
    with pytest.raises(ValueError, match="not a valid label value"):
        LabelSelector({"app": "web,tier"})


def test_selector_with_many_terms_matches():
    """When a selector has more terms than Python allows nested calls, it should still test each of them."""
    labels = {f"k{n}": "v" for n in range(5000)}
    selector = parse({"matchLabels": labels})
    assert selector.matches(labels)
    assert not any(selector.matches(labels | {key: "w"}) for key in ("k0", "k2500", "k999"))


@pytest.mark.parametrize("model", [None, make("attrs", metadata=(dict, REQUIRED))], ids=["no model", "model"])
async def test_lister_accepts_a_selector(server, model):
    """When `list` and `withheld` get a selector, they should return the valid and the invalid objects that it selects."""
    for name, app, ttl in [("a", "web", "1m"), ("b", "db", "1m"), ("c", "web", "1"), ("d", "db", "1")]:
        site = website(name, ttl=ttl)
        site["metadata"]["labels"] = {"app": app}
        server.create(WEBSITES, site)
    async with server.api_client() as api, InformerFactory(api, options=InformerOptions(registry=None)) as factory:
        lister = factory.informer(WEBSITES, model=model, checks=[checks.duration("spec.ttl")]).lister
        await factory.wait_for_sync()
        assert lister.list(label_selector=parse(WEB)) == [lister["shop/a"]]
        assert [entry.name for entry in lister.withheld(label_selector=parse(WEB))] == ["c"]
        assert len(lister.list(label_selector=LabelSelector())) == 2


@pytest.mark.quick_cases(1)
@each_library
@pytest.mark.parametrize("selector", [{}, WEB, HAS_TIER], ids=str)
async def test_selector_is_written_without_empty_fields(server, library, selector):
    """When a selector is copied into a status, it should be stored without empty maps and lists."""
    cls = spec_class(library)
    model = make("attrs", status=(cls | None, None))
    padded = {"matchLabels": {}, "matchExpressions": []} | selector
    stored = await reconciled_status(server, model, None, written_status(cls(selector=parse(padded))))
    assert stored["status"]["selector"] == selector


@pytest.mark.quick_cases(1)
@each_library
@pytest.mark.parametrize("new", [{}, {"matchLabels": {"tier": "db"}}, HAS_TIER], ids=str)
async def test_edit_replaces_a_selector(server, library, new):
    """When an edit sets another selector, it should leave nothing of the old one."""
    assert await edited(server, spec_class(library), {"selector": WEB}, setting(selector=parse(new))) == {
        "selector": new
    }


@pytest.mark.quick_cases(1)
@each_library
@pytest.mark.parametrize("new", [{}, {"matchLabels": {"tier": "db"}}, HAS_TIER], ids=str)
async def test_status_replaces_a_selector(server, library, new):
    """When a status with another selector is written with `replace=True`, it should leave nothing of the old one."""
    cls = spec_class(library)

    def write(_site, context):
        return context.patch_status(cls(selector=parse(new)), replace=True)

    stored = await reconciled_status(server, make("attrs", status=(cls, REQUIRED)), {"selector": WEB}, write)
    assert stored["status"]["selector"] == new


@each_library
async def test_edit_keeps_an_unchanged_selector_as_it_is_stored(server, library):
    """When an edit changes another field, it should keep the empty fields that the stored selector has."""
    spec = {"selector": WEB | {"matchExpressions": []}}
    assert await edited(server, spec_class(library), spec, setting(size=1)) == spec | {"size": 1}
