"""Fixtures that run a test with each of aiohttp's variants, whichever version is installed."""

from __future__ import annotations

import pytest
from aiohttp.client_proto import ResponseHandler
from aiohttp.http_parser import HttpResponseParserPy


@pytest.fixture(params=["told", "polled"])
def _any_aiohttp(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "polled":  # as before aiohttp 3.12
        monkeypatch.setattr(ResponseHandler, "closed", None, raising=False)


@pytest.fixture(params=["default parser", "Python parser"])
def _any_parser(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "Python parser":  # as without aiohttp's C extensions
        monkeypatch.setattr("aiohttp.client_proto.HttpResponseParser", HttpResponseParserPy)
