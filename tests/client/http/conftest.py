"""Fixtures that run a test with each of aiohttp's variants, whichever version is installed."""

import pytest
from aiohttp.http_parser import HttpResponseParserPy


@pytest.fixture(params=["default parser", "Python parser"])
def _any_parser(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "Python parser":  # as without aiohttp's C extensions
        monkeypatch.setattr("aiohttp.client_proto.HttpResponseParser", HttpResponseParserPy)
