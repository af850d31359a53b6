"""F09: multi-byte characters split across chunks, Unicode line separators, and invalid UTF-8."""

from informer.testing.faults import End, Wait

from .world import SILENT, World, list_json, watch_line, widget_json

WORDS = "日本語 – ünï"
BREAKS = "one\u2028two\u0085three\nfour"
BINARY = (
    b'{"type":"ADDED","object":{"metadata":{"name":"bin","namespace":"team-a","uid":"u2","resourceVersion":"13"},'
    b'"spec":{"tier":"\xff\xfe"}}}\n'
)
NAMELESS = (
    b'{"type":"ADDED","object":{"metadata":{"name":"\xff","namespace":"team-a","resourceVersion":"15"},"spec":{}}}\n'
)


async def test_unicode_is_preserved_and_invalid_utf8_is_quarantined(world: World) -> None:
    """When watch events contain Unicode line separators or characters split across chunks, the informer should decode
    them unchanged. Only an object with invalid UTF-8 should be kept out of the cache and reported as invalid.
    """
    first = watch_line("ADDED", widget_json("u", "11", "u1", {"tier": WORDS}))
    second = watch_line("ADDED", widget_json("v", "12", "u1b", {"tier": BREAKS}))
    assert "\u2028".encode() in second
    assert "\u0085".encode() in second
    world.on_list(list_json("10", []))
    world.on_watch(
        [
            *[first[i : i + 1] for i in range(len(first))],
            second,
            BINARY,
            watch_line("ADDED", widget_json("good", "14", "u3", {"tier": "q"})),
            b"\n",
            b"\r\n",
            Wait(5),
        ],
        SILENT,
    )
    async with world.follow() as follower:
        await world.until(2)
        assert follower.store == ["good", "u", "v"]
        assert follower.get("u").spec.tier == WORDS
        assert follower.get("v").spec.tier == BREAKS
        assert list(follower.quarantine) == ["team-a/bin"]
        (problem,) = follower.entry("bin").problems
        assert "UTF-8" in problem.reason
        assert follower.calls == ["add u", "add v", "quarantined bin", "add good"]
        assert len(world.log.errors()) == 1
        assert "\ufffd" not in world.log.errors()[0].getMessage()
        assert world.asked() == ["LIST rv= limit=500", "WATCH rv=10"]
        await world.until(10)
        assert world.asked()[2:] == ["WATCH rv=14"]
        assert follower.informer.health.state == "live"


async def test_event_sent_byte_by_byte_is_decoded(world: World) -> None:
    """When each byte of an event arrives separately, its multi-byte characters should be decoded correctly."""
    line = watch_line("ADDED", widget_json("u", "11", "u1", {"tier": WORDS}))
    steps = [step for i in range(len(line)) for step in (line[i : i + 1], Wait(0.01))]
    world.on_list(list_json("10", []))
    world.on_watch([*steps, End.STALL])
    async with world.follow() as follower:
        await world.until(10)
        assert follower.get("u").spec.tier == WORDS
        assert len(world.server.requests) == 2


async def test_undecodable_name_is_reported_as_unidentifiable(world: World) -> None:
    """When the object's name in a watch event is invalid UTF-8, the informer should log an "unidentifiable event", skip
    it, and process the next event.
    """
    world.on_list(list_json("10", []))
    world.on_watch([NAMELESS, watch_line("ADDED", widget_json("good", "16"))], SILENT)
    async with world.follow() as follower:
        await world.until(5)
        assert follower.store == ["good"]
        assert not follower.quarantine
        assert len(world.log.errors("unidentifiable event")) == 1
        assert not follower.informer.lister.complete
        assert world.asked() == ["LIST rv= limit=500", "WATCH rv=10", "WATCH rv=16"]


async def test_invalid_utf8_in_a_list_quarantines_only_its_item(world: World) -> None:
    """When one of two objects in a LIST response contains malformed UTF-8, the informer should quarantine that object
    as invalid and cache the other.
    """
    item = BINARY.removeprefix(b'{"type":"ADDED","object":').removesuffix(b"}\n")
    body = (
        b'{"kind":"WidgetList","apiVersion":"example.test/v1","metadata":{"resourceVersion":"9"},"items":['
        + item
        + b","
        + watch_line("X", widget_json("good", "1")).removeprefix(b'{"type":"X","object":').removesuffix(b"}\n")
        + b"]}"
    )
    world.on_list(body)
    async with world.follow() as follower:
        assert follower.store == ["good"]
        assert list(follower.quarantine) == ["team-a/bin"]


async def test_invalid_utf8_is_quarantined_without_a_decoder(world: World) -> None:
    """When a watched object contains malformed UTF-8, the informer should report it as invalid and keep it out of the
    cache, even if the caller supplied no `decode` function to parse objects.
    """
    world.on_list(list_json("10", []))
    world.on_watch([BINARY, End.STALL])
    async with world.follow(decode=None) as follower:
        await world.until(1)
        assert follower.store == []
        assert list(follower.quarantine) == ["team-a/bin"]
        assert follower.calls == ["quarantined bin"]
