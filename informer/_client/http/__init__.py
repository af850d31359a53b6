"""Sends requests through the caller's client, and reads the responses from aiohttp.

`transport.py` defines `Transport`, which sends a request with a client's credentials. On top of it, `streaming.py` opens
lists and watches, and `single_request.py` sends every other request. `api_errors.py` turns their failures into an ApiError.
"""
