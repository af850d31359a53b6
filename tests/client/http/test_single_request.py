"""Requests for a single object: retries after a 401, and truncated responses."""

import json
from pathlib import Path
from typing import Any

import pytest

from informer import ApiError, Resource
from informer._client.adapters.api_client import ApiClientTransport
from informer.testing import End, FakeApiServer, faults, match
from tests.clients import open_configured
from tests.sending import request

CONFIG_MAPS = Resource("", "v1", "configmaps", kind="ConfigMap")
PATH = "/api/v1/namespaces/shop/configmaps/c"


@pytest.mark.parametrize("renewed", [True, False])
async def test_401_is_retried_only_with_a_new_token(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, renewed: bool
) -> None:
    """When a request gets a 401, the client should reload the kubeconfig and retry only if the token has changed."""
    kubeconfig = tmp_path / "kubeconfig"
    monkeypatch.setenv("KUBECONFIG", str(kubeconfig))
    async with FakeApiServer([CONFIG_MAPS]) as server:
        server.create(CONFIG_MAPS, {"metadata": {"name": "c", "namespace": "shop"}})
        server.tokens = {"old"}
        server.kubeconfig(kubeconfig, token="old")
        async with await open_configured("kubernetes_asyncio", str(kubeconfig)) as api:
            assert json.loads(await request(api, "GET", PATH, timeout=10))["metadata"]["name"] == "c"
            server.tokens = {"new"}
            api.configuration.api_key["BearerToken"] += "\n"  # as it is in a file
            if renewed:
                server.kubeconfig(kubeconfig, token="new")
                assert json.loads(await request(api, "GET", PATH, timeout=10))["metadata"]["name"] == "c"
            else:
                with pytest.raises(ApiError, match="401"):
                    await request(api, "GET", PATH, timeout=10)
            assert len(server.requests) == (3 if renewed else 2)


async def test_401_is_retried_only_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """When a request gets a 401 and its retry with a refreshed token gets another, the client should raise ApiError
    instead of trying again.
    """
    made: list[str] = []

    async def refresh(_transport: Any, _refused: int) -> None:
        made.append(f"Bearer t{len(made)}")
        assert len(made) < 5, "it goes on for ever"
        api.configuration.api_key["BearerToken"] = made[-1]

    monkeypatch.setattr(ApiClientTransport, "renew_credentials", refresh)
    async with FakeApiServer([CONFIG_MAPS]) as server, server.api_client(token="expired") as api:
        server.tokens = {"another"}
        with pytest.raises(ApiError, match="401"):
            await request(api, "GET", PATH, timeout=10)
        assert (len(server.requests), len(made)) == (2, 1)


@pytest.mark.parametrize(("status", "text"), [(409, "409: GET"), (200, "ConnectionError")])
async def test_truncated_response_raises_api_error(status: int, text: str) -> None:
    """When the connection drops in the middle of a response body, the request should raise ApiError. If the server had
    already sent an error status such as 409, the exception should report that status.
    """
    async with FakeApiServer([CONFIG_MAPS]) as server, server.api_client() as api:
        server.faults.add(match(), faults.Script(b'{"kind":"', End.DROP, status=status))
        with pytest.raises(ApiError, match=text):
            await request(api, "GET", PATH, timeout=10)


@pytest.mark.parametrize("sensitive", [False, True])
async def test_status_that_quotes_a_large_object(sensitive: bool) -> None:
    """When a rejection quotes a large object, it should give the usual short error, without that object."""
    quoted = json.dumps(json.dumps({"data": {"a": "aHVudGVy" * 10_000}}))
    message = f' "" is invalid: patch: Invalid value: {quoted}: strict decoding error: unknown field "typo"'
    async with FakeApiServer([CONFIG_MAPS]) as server, server.api_client() as api:
        server.faults.add(match(), faults.status_answer(422, "Invalid", message))
        with pytest.raises(ApiError, match="not shown" if sensitive else 'unknown field "typo"') as raised:
            await request(api, "GET", PATH, timeout=10, sensitive=sensitive)
    assert raised.value.reason == "Invalid"
    assert len(str(raised.value)) < 1500
    assert "aHVudGVy" not in str(raised.value)


@pytest.mark.parametrize("repeats", [1, 20_000])
async def test_rejected_string_of_a_sensitive_resource_is_hidden(repeats: int) -> None:
    """When a schema rejects a string of a sensitive resource, it should leave that string out of the error."""
    value = json.dumps('"hunter2' * repeats)
    cause = {"field": "spec.key", "message": f"Invalid value: {value}: spec.key in body must be of type uuid: {value}"}
    rejection = faults.status_answer(422, "Invalid", f'"a" is invalid: spec.key: {cause["message"]}', causes=[cause])
    async with FakeApiServer([CONFIG_MAPS]) as server, server.api_client() as api:
        server.faults.add(match(), rejection)
        with pytest.raises(ApiError, match="spec.key in body must be of type uuid") as raised:
            await request(api, "GET", PATH, timeout=10, sensitive=True)
    assert "hunter2" not in f"{raised.value} {raised.value.causes}"
