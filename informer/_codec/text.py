"""Choose the encoding of a text file."""

import json


def encoding_of(data: bytes) -> str:
    """Return UTF-16, which Windows PowerShell's `>` writes, if the data begins with its byte order mark, or else UTF-8."""
    # With more than the mark, leading NUL bytes would count as UTF-32, and a log that was truncated begins with them.
    return "UTF-16" if json.detect_encoding(data[:2]) == "utf-16" else "UTF-8"
