"""The search for hidden strings has a budget. Ordinary reasons stay readable, and stored reasons start no write loop."""

import json

import pytest
import yaml

from informer import Problem, checks, safe_reason
from informer._core.invalid.problems import QUOTES_A_SECRET
from informer._core.invalid.secret_values import without_secrets
from informer._core.redaction.credential_patterns import mask_credentials
from informer._core.work_budget import NOT_SEARCHED
from tests.bench.growth_cases import dangling_backends, long_names
from tests.test_growth import Lines

from .test_reasons import TOKEN, URL, problems_of

VALID_ROUTES = [{"backend": "web"}] * 15_000
TOO_MUCH = {"backends": ["web"], "routes": [{"backend": name} for name in long_names(100)] + VALID_ROUTES}
TEN_ANNOTATIONS = {f"route{n}": f"route{n}: the backend number {n}" for n in range(10)}


def reasons_of(content, *found):
    return [problem.reason for problem in problems_of(content, *found)]


def needing_the_status(check):
    return lambda obj: check(obj) if obj["status"]["phase"] else []


def writes_until_stable(content, place, check):
    """Store the reasons as `on_quarantined` would until they stop changing. Return the number of writes and the reasons."""
    stored = None
    for writes in range(5):
        reasons = reasons_of(content, check)
        if reasons == stored:
            return writes, reasons
        stored = reasons
        if place == "status":
            content = content | {"status": content.get("status", {}) | {"errors": reasons}}
        else:
            annotations = content.get("metadata", {}).get("annotations", {}) | {"errors": "; ".join(reasons)}
            content = content | {"metadata": {"name": "a", "annotations": annotations}}
    raise AssertionError("the operator would write for ever")


def test_many_long_reasons_beside_many_items_are_hidden_whole():
    """When 100 reasons quote long names beside 15,000 routes, it should hide them, with little work for each route."""
    lines = Lines()
    with lines:
        problems = problems_of({"spec": TOO_MUCH}, dangling_backends)
    assert [(one.path, one.reason) for one in problems] == [(("spec", "routes", n), NOT_SEARCHED) for n in range(100)]
    assert lines.value < 50 * len(VALID_ROUTES)


def test_what_cannot_quote_the_object_stays_beyond_the_budget():
    """When the budget is exceeded, it should keep paths, values and constants, and hide each other text."""
    kept = [
        Problem(("spec", "port"), "80", safe_reason("is reserved"), "a free port", expected_is_constant=True),
        Problem(("spec", "tier"), '"Glod"', f"must be one of those at {URL}", URL, no_command=f"ask {URL}"),
    ]
    spec = TOO_MUCH | {"ttl": "1", "url": URL}
    ttl, port, tier, *_ = problems_of({"spec": spec}, checks.duration("spec.ttl"), lambda _: kept, dangling_backends)
    assert str(ttl) == 'spec.ttl is "1": not a duration: missing unit (expected: a duration such as 10m)'
    assert str(port) == "spec.port is 80: is reserved (expected: a free port)"
    assert (str(tier), tier.no_command) == (f'spec.tier is "Glod": {NOT_SEARCHED}', "use kubectl edit")


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(("backend", "dangling"), [("web", "canary"), ("backend-1", "backend-2")])
def test_one_dangling_name_among_many_routes_stays_readable(backend, dangling):
    """When one of 20,000 routes names no backend, its reason should be readable, also once it is in the status."""
    routes = [{"path": f"/{n}", "backend": backend} for n in range(20_000)] + [{"backend": dangling}]
    content = {"spec": {"backends": [backend], "routes": routes}}
    assert writes_until_stable(content, "status", dangling_backends) == (1, [f"there is no backend '{dangling}'"])


@pytest.mark.parametrize("is_own_value", [True, False])
def test_error_in_a_large_document_stays_readable(is_own_value):
    """When a parser rejects the end of 200 kB of YAML, its error should be readable, without the lines that it quotes."""
    end = f"token: {TOKEN}\n  port: [80\n"
    document = "# größe\n" + "".join(f"key{n}: value {n}\n" for n in range(10_000)) + end
    with pytest.raises(yaml.YAMLError) as error:
        yaml.safe_load(end)
    problem = Problem(("spec", "config"), json.dumps(document) if is_own_value else "", str(error.value))
    (reason,) = reasons_of({"spec": {"config": document}}, lambda _: [problem])
    assert reason.startswith("mapping values are not allowed here")
    assert "[80" not in reason


def test_value_with_many_lines_that_begin_like_its_reason():
    """When thousands of lines of a hidden value each have to be searched for in its reason, it should hide the reason."""
    value = "".join(f"aaaaaaaaaa{n}\n" for n in range(5000))
    assert Problem(("spec", "config"), json.dumps(value), "cannot use " + "a" * 380).reason == NOT_SEARCHED


def unparsable_routes(obj):
    for key, text in obj["metadata"]["annotations"].items():
        if key.startswith("route"):
            yield Problem(("metadata", "annotations", key), "", f"cannot find the backend number in {text!r}")


@pytest.mark.quick_cases(2)
@pytest.mark.parametrize("place", ["status", "annotation"])
@pytest.mark.parametrize("check", [unparsable_routes, needing_the_status(unparsable_routes)], ids=["plain", "status"])
def test_reasons_that_quote_ten_annotations_are_stored_once(place, check):
    """When the stored reasons quote ten annotations, the next reasons should be the same, even if the check needs the
    status.
    """
    content = {"metadata": {"name": "a", "annotations": TEN_ANNOTATIONS}, "status": {"phase": "Pending"}}
    assert writes_until_stable(content, place, check) == (1, ["cannot find the backend number in '***'"] * 10)


def test_status_is_not_searched_if_the_problems_are_the_same_without_it():
    """When a status has far too many copies of a reason to search, the reason should still be readable."""
    problem = Problem(("spec", "port"), "80", "the port is reserved, see https://wiki.example.test/ports")
    status = {"history": [f"{n}: {problem.reason}" for n in range(20_000)]}
    assert problems_of({"status": status}, lambda _: [problem]) == [problem]


def test_secret_from_the_status_stays_masked_beside_stored_reasons():
    """When one of the stored reasons quotes a secret from the status, it should be masked each time."""

    def check(obj):
        return [*unparsable_routes(obj), Problem(("spec", "port"), "80", f"{obj['status']['url']} is down")]

    content = {"metadata": {"name": "a", "annotations": TEN_ANNOTATIONS}, "status": {"url": URL}}
    writes, reasons = writes_until_stable(content, "status", check)
    assert (writes, reasons[-1]) == (1, "*** is down")


def reserved_ports(_obj):
    advice = " ".join(f"range{n}" for n in range(35))
    return [Problem(("spec", "ports", n), "80", f"the port of member {n} is not in {advice}") for n in range(100)]


@pytest.mark.quick_cases(1)
@pytest.mark.parametrize(
    ("place", "check", "writes", "is_hidden"),
    [
        ("status", reserved_ports, 1, False),
        ("status", needing_the_status(reserved_ports), 2, True),
        ("annotation", reserved_ports, 2, True),
    ],
    ids=["status", "needed status", "annotation"],
)
def test_stored_reasons_that_exceed_the_budget_start_no_loop(place, check, writes, is_hidden):
    """When only the stored reasons make an object too large to search, the operator's writes should come to an end."""
    content = {"spec": {"ports": [80] * 200_000}, "status": {"phase": "Pending"}}
    count, reasons = writes_until_stable(content, place, check)
    assert (count, NOT_SEARCHED in reasons) == (writes, is_hidden)


def test_reasons_come_back_once_the_object_is_small_enough():
    """When the status says that the budget was exceeded, but most routes have been fixed, it should show the reason."""
    spec = {"backends": ["web"], "routes": [{"backend": "canary"}]}
    content = {"spec": spec, "status": {"errors": reasons_of({"spec": TOO_MUCH}, dangling_backends)}}
    assert reasons_of(content, dangling_backends) == ["there is no backend 'canary'"]


def test_more_copies_than_trials_start_no_loop():
    """When the trials cannot tell the stored reasons from many similar quoted strings, it should hide the reasons."""

    def check(obj):
        yield from (
            Problem(("spec", key), "", text) for key, text in obj["metadata"]["annotations"].items() if key != "errors"
        )

    content = {"metadata": {"name": "a", "annotations": {f"route{n}": f"the backend number {n}" for n in range(30)}}}
    assert writes_until_stable(content, "annotation", check) == (1, [NOT_SEARCHED] * 30)


@pytest.mark.parametrize(("count", "masks"), [(50_000, 0), (3000, 90)], ids=["many secrets", "many masks"])
def test_reasons_are_concealed_if_the_declared_secrets_are_too_many_to_search(count, masks):
    """When the declared secrets are too many to look for in the reasons, it should keep only a constant reason."""
    secrets = [(("spec", "keys", n), f"secret-{n}") for n in range(count)]
    problems = [Problem(("spec", n), "1", f"port {n}" + " ***" * masks) for n in range(99)]
    *_, last, constant = without_secrets([*problems, Problem(("spec", "x"), "1", safe_reason("is reserved"))], secrets)
    assert (last.reason, constant.reason) == (QUOTES_A_SECRET, "is reserved")


@pytest.mark.parametrize(("length", "is_hidden"), [(400, False), (401, True), (1_400_000, True)])
def test_overlong_key_is_hidden(length, is_hidden):
    """When 100 problems lie below a key that is too long to be shown, it should hide the key, and offer no patch."""
    key = "a" * length
    problems = problems_of({"spec": {key: ["1"] * 100}}, checks.duration("spec[*][*]"))
    assert [one.path for one in problems] == [("spec", "***" if is_hidden else key, n) for n in range(100)]
    assert {bool(one.no_command) for one in problems} == {is_hidden}


def test_only_the_beginning_of_a_long_reason_is_searched(monkeypatch):
    """When a reason quotes a huge list, it should search little of it for credentials, and still state its length."""
    searched = []
    monkeypatch.setattr(
        "informer._core.invalid.problems.mask_credentials", lambda text: searched.append(text) or mask_credentials(text)
    )
    reason = f"canary is not in {['web'] * 200_000}"
    assert Problem((), "", reason).reason == f"{reason[:400]}... ({len(reason)} characters)"
    assert 0 < sum(map(len, searched)) < 10_000


@pytest.mark.parametrize(
    ("reason", "masked"),
    [
        ("cannot use db://me:{}@host", "cannot use db://***@..."),
        ("cannot use 'me:{}@host'", "cannot use '***@..."),
        ("cannot use password={}", "cannot use password=***..."),
    ],
)
def test_password_that_extends_past_the_searched_beginning_is_masked(reason, masked):
    """When a password ends far beyond the part of a reason that is searched, it should show none of it."""
    assert Problem((), "", reason.format("hunter " * 2000)).reason == masked


def test_key_above_many_secrets_is_examined_once(monkeypatch):
    """When thousands of declared secrets lie below one key, it should not examine that key for each of them."""
    examined = []
    problem = Problem(("spec", "users", 7, "pin"), "1234", "is too short")
    monkeypatch.setattr("informer._core.invalid.problems.may_quote_key", lambda key: examined.append(key) or True)
    (concealed,) = without_secrets([problem], [(("spec", "users", n, "pin"), 1234) for n in range(5000)])
    assert concealed.value == "***"
    assert 0 < examined.count("users") < 5
