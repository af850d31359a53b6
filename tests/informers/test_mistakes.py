"""Common mistakes in calls are rejected at once, with a message that shows the fix."""

import functools
from collections.abc import Callable
from typing import Any

import pytest

from informer import (
    ApiListerWatcher,
    DegradedListerWatcher,
    InformerFactory,
    InformerOptions,
    NotFoundError,
    Resource,
    SharedInformer,
    checks,
)
from informer.testing import FakeApiServer, FakeListerWatcher
from tests.support import CLUSTERS, PODS

TIMEOUT = checks.duration("spec.timeout")

WRONG_CALLS = {
    "a name": (
        lambda factory: factory.informer("pods.v1"),
        r"must be a Resource, not 'pods.v1'; .* use Resource.parse\(",
    ),
    "labels as a dict": (
        lambda factory: factory.informer(PODS, label_selector={"app": "web"}),
        "label_selector must be a string in kubectl's syntax",
    ),
    "fields as a list": (
        lambda factory: factory.informer(PODS, field_selector=["a=b"]),
        "field_selector must be a string in kubectl's syntax",
    ),
    "a number for namespaces": (lambda factory: factory.informer(PODS, namespace=1), "the name of one namespace"),
    "a number as a namespace": (lambda factory: factory.informer(PODS, namespace=["a", 1]), "one informer for each"),
    "one check": (lambda factory: factory.informer(PODS, checks=TIMEOUT), r"checks=\[check\]"),
}


@pytest.mark.parametrize("mistake", WRONG_CALLS)
async def test_wrong_argument_types_of_informer_show_the_correct_form(mistake: str) -> None:
    """When `factory.informer()` gets an argument of the wrong type, it should raise a TypeError that says what to pass
    instead, such as "label_selector must be a string in kubectl's syntax".
    """
    call, message = WRONG_CALLS[mistake]
    async with FakeApiServer([PODS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        with pytest.raises(TypeError, match=message):
            call(factory)


@pytest.mark.parametrize("pattern", ["def*", "default,shop", "!shop"])
async def test_namespace_pattern_is_rejected(pattern: str) -> None:
    """When `namespace` is a kopf-style pattern such as `def*` or `!shop`, creating the informer should raise ValueError
    instead of syncing an empty cache.
    """
    async with FakeApiServer([PODS]) as server, server.api_client() as api, InformerFactory(api) as factory:
        for call in (
            lambda: factory.informer(PODS, namespace=pattern),
            lambda: ApiListerWatcher(api, PODS, namespace=pattern),
            lambda: FakeListerWatcher(PODS, namespace=pattern),
        ):
            with pytest.raises(ValueError, match=r"not a valid namespace name .* patterns.*docs/informer\.md"):
                call()
        assert server.requests == []


async def test_lister_watcher_constructors_reject_wrong_argument_types() -> None:
    """When a ListerWatcher is constructed with an argument of the wrong type, such as the string "pods.v1" instead of a
    `Resource`, it should raise a TypeError that says what to write instead.
    """
    async with FakeApiServer([PODS]) as server, server.api_client() as api:
        with pytest.raises(TypeError, match=r"Resource.parse\("):
            ApiListerWatcher(api, "pods.v1")  # type: ignore[arg-type]  # the mistake
        with pytest.raises(TypeError, match=r"checks=\[check\]"):
            DegradedListerWatcher(ApiListerWatcher(api, PODS), checks=TIMEOUT)  # type: ignore[arg-type]  # the mistake


@pytest.mark.parametrize("path", ["$", "$.spec.timeout", '$["spec"]', ".spec.timeout"])
def test_jsonpath_is_rejected_as_a_field_path(path: str) -> None:
    """When a validation check is given a JSONPath, as in `checks.duration("$.spec.timeout")`, it should raise a
    ValueError that shows the plain dotted form.
    """
    with pytest.raises(ValueError, match="is not a valid field path; use a path such as spec.drainTimeout"):
        checks.duration(path)


def test_nested_field_name_may_start_with_a_dollar() -> None:
    """When a validation check is given the field path `spec.$ref`, it should accept the path instead of mistaking it
    for JSONPath.
    """
    assert checks.duration("spec.$ref").path == "spec.$ref"


def kopf_style(name: str, namespace: str, **_: Any) -> None: ...
def only_keywords(*, obj: Any) -> None: ...
def nothing() -> None: ...
async def three(one: Any, two: Any, more: Any) -> None: ...


VALID_HANDLERS: dict[str, Callable[..., Any]] = {
    "on_add": lambda obj: None,
    "on_update": lambda old, new, more=1: None,
    "on_delete": [].append,
    "on_change": print,
    "on_quarantined": functools.partial(lambda factor, old, entry: None, 2),
}


@pytest.mark.parametrize("what", VALID_HANDLERS)
@pytest.mark.parametrize("function", [only_keywords, nothing, three])
async def test_handler_with_a_wrong_signature_is_rejected(what: str, function: Callable[..., Any]) -> None:
    """When `add_handler` is given a callback that takes the wrong number of positional arguments, `add_handler` should
    raise TypeError at once.
    """
    async with SharedInformer(FakeListerWatcher(PODS)) as informer:
        informer.add_handler(**{what: VALID_HANDLERS[what]})  # type: ignore[arg-type]  # one of five
        with pytest.raises(TypeError, match=rf"{what} must accept \d positional argument.* but its signature is"):
            informer.add_handler(**{what: function})  # type: ignore[arg-type]  # the mistake


async def test_non_callable_handler_is_rejected() -> None:
    """When the caller writes `on_add=f(...)` instead of `on_add=f`, `add_handler` should raise a TypeError that
    explains the mistake.
    """
    async with SharedInformer(FakeListerWatcher(PODS)) as informer:
        with pytest.raises(
            TypeError, match=r"on_add must be a function, not int; if you wrote a call .* pass f without"
        ):
            informer.add_handler(on_add=len("pod"))  # type: ignore[arg-type]  # the mistake


async def test_unusable_failure_callbacks_are_rejected_at_construction() -> None:
    """When `InformerOptions(on_unhealthy=...)` is given anything but a function of one argument, the constructor should
    raise TypeError. The same applies to `on_failure` of an informer or factory.
    """
    async with FakeApiServer([PODS]) as server, server.api_client() as api:
        for make in (
            lambda function: InformerOptions(on_unhealthy=function),
            lambda function: InformerFactory(api, on_failure=function),
            lambda function: SharedInformer(FakeListerWatcher(PODS), on_failure=function),
        ):
            with pytest.raises(TypeError, match=r"must be a function, not int; if you wrote a call .* pass f without"):
                make(5)
            with pytest.raises(TypeError, match=r"must accept 1 positional argument, but its signature is nothing\(\)"):
                make(nothing)


async def test_wrap_that_returns_no_lister_watcher_is_rejected() -> None:
    """When the factory's `wrap` function, which decorates each ListerWatcher, returns something else, such as None,
    `factory.informer()` should raise TypeError.
    """
    async with FakeApiServer([PODS]) as server, server.api_client() as api:
        for wrap in (lambda _: None, lambda _: object()):
            async with InformerFactory(api, wrap=wrap) as factory:  # type: ignore[arg-type]  # the mistake
                with pytest.raises(
                    TypeError, match=r"wrap= returned (NoneType|object), but it must return .*a ListerWatcher"
                ):
                    factory.informer(PODS)


async def test_lister_rejects_a_dict_as_label_selector() -> None:
    """When a lister gets a dict as `label_selector`, it should raise a TypeError that shows the equivalent string."""
    async with SharedInformer(FakeListerWatcher(PODS)) as informer:
        await informer.wait_for_sync(timeout=1)
        for read in (informer.lister.list, informer.lister.withheld):
            with pytest.raises(
                TypeError, match="label_selector must be a string in kubectl's syntax, not .*; write 'app=web'"
            ):
                read(label_selector={"app": "web"})  # type: ignore[arg-type]  # the mistake


async def test_wait_for_version_rejects_none() -> None:
    """When `wait_for_version` is given None instead of a resourceVersion, it should raise ValueError. The mistake is
    easy to make, because some DELETE responses have no resourceVersion.
    """
    async with SharedInformer(FakeListerWatcher(PODS)) as informer:
        with pytest.raises(ValueError, match="must be a string of decimal digits.*, not None"):
            await informer.wait_for_version(None, timeout=1)  # type: ignore[arg-type]  # the mistake


async def test_kopf_style_handler_is_rejected_with_its_signature() -> None:
    """When an event handler expects kopf's keyword arguments, `add_handler` should raise a TypeError that shows the
    handler's signature.
    """
    async with SharedInformer(FakeListerWatcher(PODS)) as informer:
        with pytest.raises(
            TypeError, match=r"on_add must accept 1 positional argument, but its signature is kopf_style\("
        ):
            informer.add_handler(on_add=kopf_style)  # type: ignore[arg-type]  # the mistake


@pytest.mark.parametrize(
    ("resource", "namespace", "hint"), [(PODS, "", True), (PODS, "shop", False), (CLUSTERS, "", False)]
)
async def test_not_found_hints_at_a_missing_namespace(resource: Resource, namespace: str, hint: bool) -> None:
    """When `lister.get("web")` is called for a Pod without a namespace, the NotFoundError should point out that the
    resource is namespaced.
    """
    async with SharedInformer(FakeListerWatcher(resource)) as informer:
        await informer.wait_for_sync(timeout=5)
        with pytest.raises(NotFoundError) as error:
            informer.lister.get("web", namespace=namespace)
    assert ("it is namespaced" in str(error.value)) is hint
