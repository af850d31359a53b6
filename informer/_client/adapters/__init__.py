"""Adapt the caller's own `ApiClient` to a `Transport`, and find it a new token after a 401."""
