"""Reads the error with which the API server rejects a request that has `fieldValidation=Strict`."""

from __future__ import annotations


def unknown_fields_in(message: str) -> tuple[str, ...]:
    """Return the paths that a server's message names as unknown, such as `spec.ports[0].name`.

    Only the message has them, and they come last, after any object that it quotes.
    """
    _, is_strict_error, complaints = message.rpartition('strict decoding error: unknown field "')
    return tuple(complaints.removesuffix('"').split('", unknown field "')) if is_strict_error else ()
