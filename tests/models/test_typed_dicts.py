"""Which keys of a TypedDict are required. The hints here are strings, so `__required_keys__` is wrong about them."""

from __future__ import annotations

from typing import Annotated, NotRequired, Required

import pytest

from tests.models.reading import REQUIRED, each_library, make, named, read

extensions = pytest.importorskip("typing_extensions")  # it has ReadOnly, and pydantic needs its TypedDict before 3.12
ReadOnly = extensions.ReadOnly


class Total(extensions.TypedDict):
    plain: Annotated[str, "doc"]
    outside: Annotated[NotRequired[str], "doc"]
    inside: NotRequired[Annotated[str, "doc"]]
    frozen: ReadOnly[Annotated[NotRequired[str], "doc"]]


class Partial(extensions.TypedDict, total=False):
    plain: Annotated[str, "doc"]
    direct: Required[str]
    annotated: Annotated[Required[str], "doc"]


pytestmark = pytest.mark.filterwarnings("ignore:.*ReadOnly")  # pydantic says that it does not enforce it


@each_library
def test_wrapped_not_required_key_is_optional(library):
    """When a TypedDict field has `NotRequired` wrapped in `Annotated` or `ReadOnly`, the decoder should accept an
    object without that field, but still reject a value of the wrong type.
    """
    model = make(library, spec=(Total, REQUIRED))
    assert read(model, {"spec": {"plain": "a"}}).spec == {"plain": "a"}
    assert named(model, {"spec": {"outside": 5}}) == [("spec.plain", ""), ("spec.outside", "5")]


@pytest.mark.parametrize("library", ["attrs", "dataclass", "msgspec"])
def test_wrapped_required_key_is_not_enforced(library):
    """When a `total=False` TypedDict declares a field as `"Annotated[Required[str], ...]"`, the decoder should still
    accept objects without that field. This is deliberate, because earlier releases accepted such objects.
    """
    model = make(library, spec=(Partial, REQUIRED))
    assert read(model, {"spec": {"direct": "a"}}).spec == {"direct": "a"}
    assert named(model, {"spec": {"annotated": 5}}) == [("spec.direct", ""), ("spec.annotated", "5")]


def test_pydantic_enforces_a_wrapped_required_key():
    """When a TypedDict inside a pydantic model has a key of type `Annotated[Required[...], ...]`, an object without
    that key should be invalid.
    """
    model = make("pydantic", spec=(Partial, REQUIRED))
    assert named(model, {"spec": {}}) == [("spec.direct", ""), ("spec.annotated", "")]
