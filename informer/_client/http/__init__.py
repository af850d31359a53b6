"""Sends requests through the caller's client, and reads the responses from aiohttp.

`base.py` defines `Transport`, which sends a request with a client's credentials. On top of it, `transport.py` opens
lists and watches, and `single_request.py` sends every other request.
"""

from __future__ import annotations
