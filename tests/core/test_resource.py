"""`informer._core.resource`: names of resources and the paths that follow from them."""

import re

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from informer._core.resource import Resource, require_namespace

PARSED = [
    ("pods.v1", Resource("", "v1", "pods"), "/api/v1/pods"),
    ("deployments.v1.apps", Resource("apps", "v1", "deployments"), "/apis/apps/v1/deployments"),
    (
        "nodepools.v1beta1.hypershift.openshift.io",
        Resource("hypershift.openshift.io", "v1beta1", "nodepools"),
        "/apis/hypershift.openshift.io/v1beta1/nodepools",
    ),
    ("nodes.v1", Resource("", "v1", "nodes", namespaced=False), "/api/v1/nodes"),
    (
        "clusterroles.v1.rbac.authorization.k8s.io",
        Resource("rbac.authorization.k8s.io", "v1", "clusterroles", namespaced=False),
        "/apis/rbac.authorization.k8s.io/v1/clusterroles",
    ),
    # The same plural in another group is another resource.
    ("nodes.v1.example.test", Resource("example.test", "v1", "nodes"), "/apis/example.test/v1/nodes"),
]


@pytest.mark.parametrize(("text", "resource", "path"), PARSED, ids=[row[0] for row in PARSED])
def test_qualified_name_round_trips(text: str, resource: Resource, path: str) -> None:
    """When `Resource.parse` gets a name in kubectl's form plural.version.group, the result should have the right URL
    path, and `str()` should return the same name.
    """
    assert Resource.parse(text) == resource
    assert Resource.parse(text).path() == path
    assert str(resource) == text


@pytest.mark.parametrize(
    "text",
    [
        "",
        "pods",
        ".v1",
        "pods.",
        "pods..v1",
        "deployments.apps",  # kubectl's short form: without a version this would silently be another resource
        "nodepools.hypershift.openshift.io",
        "pods.vone",
        "pods.v1 ",
        " pods.v1",
        "pods.v1.a/b",
        "po?ds.v1",
        "Pods.v1",
        "...v1",
    ],
)
def test_parse_rejects_a_malformed_name(text: str) -> None:
    """When `Resource.parse` gets a name that is not of the form plural.version.group, such as "deployments.apps", it
    should raise a ValueError that says what is expected.
    """
    with pytest.raises(ValueError, match=r"plural\.version\.group|plain lower-case name"):
        Resource.parse(text)


@pytest.mark.parametrize("part", ["", ".", "..", "a/b", "a b", "ä", "a%2f", "a?b", "NodePools"])
def test_part_that_is_not_url_safe_is_rejected(part: str) -> None:
    """When the group, version or plural of a `Resource` is not a valid URL path segment, such as "a/b", the ValueError
    should say which of the three is wrong.
    """
    with pytest.raises(ValueError, match="plural"):
        Resource("example.test", "v1", part)
    with pytest.raises(ValueError, match="version"):
        Resource("example.test", part, "widgets")
    if part:  # the core group is empty
        with pytest.raises(ValueError, match="group"):
            Resource(part, "v1", "widgets")


@pytest.mark.parametrize(
    ("resource", "namespace", "name", "path"),
    [
        (Resource("", "v1", "pods"), None, None, "/api/v1/pods"),
        (Resource("", "v1", "pods"), "", None, "/api/v1/pods"),
        (Resource("", "v1", "pods"), "team-a", None, "/api/v1/namespaces/team-a/pods"),
        (Resource("", "v1", "pods"), "team-a", "web-0", "/api/v1/namespaces/team-a/pods/web-0"),
        (Resource("apps", "v1", "deployments"), "team-a", "a", "/apis/apps/v1/namespaces/team-a/deployments/a"),
        (Resource.parse("nodes.v1"), None, "node-1", "/api/v1/nodes/node-1"),
        (
            Resource.parse("clusterroles.v1.rbac.authorization.k8s.io"),
            None,
            "system:node",
            "/apis/rbac.authorization.k8s.io/v1/clusterroles/system:node",
        ),
        (Resource("", "v1", "pods"), "0", None, "/api/v1/namespaces/0/pods"),
        (Resource("", "v1", "pods"), "a--b-1", None, "/api/v1/namespaces/a--b-1/pods"),
        (Resource("", "v1", "pods"), "n" * 63, None, f"/api/v1/namespaces/{'n' * 63}/pods"),
        (Resource("", "v1", "pods"), "a", "a/../b", "/api/v1/namespaces/a/pods/a%2F..%2Fb"),
        (Resource("", "v1", "pods"), "a", "b?watch=1", "/api/v1/namespaces/a/pods/b%3Fwatch%3D1"),
    ],
)
def test_path_includes_the_scope_and_escapes_the_name(
    resource: Resource, namespace: str | None, name: str | None, path: str
) -> None:
    """When `Resource.path` builds a URL path, it should include the namespace, if any, and URL-escape the object's
    name.
    """
    assert resource.path(namespace, name) == path


@pytest.mark.parametrize("step", [".", ".."])
def test_dot_segments_are_rejected(step: str) -> None:
    """When `Resource.path` builds a URL for a namespace or object named `.` or `..`, it should raise ValueError,
    because `namespaces/../pods` would address all pods.
    """
    with pytest.raises(ValueError, match="not a valid namespace name"):
        Resource("", "v1", "pods").path(step)
    with pytest.raises(ValueError, match="not a valid object name"):
        Resource("", "v1", "pods").path("team-a", step)


def test_empty_name_is_rejected() -> None:
    """When `Resource.path` builds a URL for an object with an empty name, it should raise ValueError, because a DELETE
    of that URL would delete the whole collection.
    """
    with pytest.raises(ValueError, match="'' is not a valid object name"):
        Resource("", "v1", "pods").path("team-a", "")


NO_NAMESPACE = [
    "def*",
    "default,shop",
    "!shop",
    "shop ",
    "Shop",
    "a.b",
    "a_b",
    "-a",
    "a-",
    "a/../b",
    "ä",
    "a\n",
    "n" * 64,
]


@pytest.mark.parametrize("namespace", NO_NAMESPACE, ids=ascii)
def test_invalid_namespace_name_is_rejected(namespace: str) -> None:
    """When `Resource.path` builds a URL for an invalid namespace name, it should raise ValueError. A LIST of that URL
    would hide the mistake by returning no objects.
    """
    with pytest.raises(ValueError, match=re.escape(f"{namespace!r} is not a valid namespace name")) as error:
        Resource("", "v1", "pods").path(namespace)
    assert "one informer for each" in str(error.value)
    assert "docs/informer.md" in str(error.value)


@pytest.mark.parametrize("namespace", [["a", "b"], [], ("a",), {"a"}, 1, 0, False, b"a"], ids=repr)
def test_non_string_namespace_is_rejected(namespace: object) -> None:
    """When `Resource.path` gets a list or another non-string as the namespace, it should raise TypeError. The caller
    may have wanted several namespaces, so the message should suggest one informer for each.
    """
    with pytest.raises(TypeError, match=r"the name of one namespace, or None for all, not .* one informer for each"):
        Resource("", "v1", "pods").path(namespace)  # type: ignore[arg-type]  # the mistake


@given(st.text(max_size=70) | st.from_regex(r"[a-z0-9-]{1,64}", fullmatch=True))
def test_namespace_must_be_an_rfc_1123_label(namespace: str) -> None:
    """When a namespace is validated, it should be accepted only if it is an RFC 1123 label or empty."""
    allowed = set("abcdefghijklmnopqrstuvwxyz0123456789-")
    label = len(namespace) <= 63 and set(namespace) <= allowed and not set(namespace[:1] + namespace[-1:]) & {"-"}
    try:
        require_namespace(namespace)
    except ValueError:
        assert not label
    else:
        assert label


def test_cluster_scoped_resource_rejects_a_namespace() -> None:
    """When `Resource.path` is asked for a namespaced URL path of a cluster-scoped resource such as nodes, it should
    raise ValueError.
    """
    with pytest.raises(ValueError, match=r"nodes\.v1 is cluster-scoped, so it takes no namespace; omit 'team-a'"):
        Resource.parse("nodes.v1").path("team-a")


@pytest.mark.parametrize(
    "name",
    ["nodes.v1", "resourceslices.v1.resource.k8s.io", "servicecidrs.v1.networking.k8s.io", "crds.v1.example.test"],
)
def test_parse_knows_the_scope_of_built_in_resources(name: str) -> None:
    """When `Resource.parse` gets a built-in cluster-scoped resource such as "nodes.v1", `namespaced` should be False.
    An unknown resource should count as namespaced.
    """
    assert Resource.parse(name).namespaced is (name == "crds.v1.example.test")


def test_equality_ignores_the_kind() -> None:
    """When two `Resource` values have the same group, version and plural, and only one states the optional `kind`, they
    should be equal and have the same hash.
    """
    one, other = Resource("", "v1", "pods", kind="Pod"), Resource("", "v1", "pods")
    assert one == other
    assert hash(one) == hash(other)
    assert one != Resource("", "v2", "pods")


def test_resource_decoded_by_msgspec_is_hashable() -> None:
    """When msgspec decodes a `Resource` from a program's configuration, it should work as the key of a dict."""
    decoded = msgspec.json.decode(b'{"group": "", "version": "v1", "plural": "pods"}', type=Resource)
    assert {Resource("", "v1", "pods", kind="Pod"): 1}[decoded] == 1


@pytest.mark.parametrize(
    ("resource", "sensitive"),
    [
        (Resource("", "v1", "secrets"), True),
        (Resource("", "v1", "secrets", sensitive=False), True),
        (Resource.parse("secrets.v1"), True),
        (Resource("example.test", "v1", "secrets"), False),
        (Resource("example.test", "v1", "vaults", sensitive=True), True),
        (Resource("", "v1", "configmaps"), False),
    ],
)
def test_core_secrets_are_always_sensitive(resource: Resource, sensitive: bool) -> None:
    """When a Resource denotes core/v1 Secrets, it should be marked sensitive, which keeps values out of logs, even if
    the caller passes `sensitive=False`.
    """
    assert resource.sensitive is sensitive
