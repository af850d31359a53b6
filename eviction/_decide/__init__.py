"""Eviction logic that any controller can use. These modules do no I/O, and import neither asyncio nor a client."""
