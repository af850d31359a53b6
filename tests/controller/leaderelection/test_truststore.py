"""Leader election in a program that verifies certificates with the operating system's trust store."""

import aiohttp
import truststore

from informer.controller import LeaderElector


async def test_elector_leads_through_a_session_with_truststore(server, request, monkeypatch):
    """When truststore hides a session's TLS settings, it should lead, and send every request through that session."""
    sessions = set()
    send = aiohttp.ClientSession._request

    def record(session, *arguments, **options):
        sessions.add(session)
        return send(session, *arguments, **options)

    monkeypatch.setattr(aiohttp.ClientSession, "_request", record)
    request.addfinalizer(truststore.extract_from_ssl)
    truststore.inject_into_ssl()
    async with server.api_client() as api, LeaderElector(api, "lease").lead() as leadership:
        leadership.check()
        assert sessions == {api.rest_client.pool_manager}
