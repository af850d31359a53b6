"""Stage 2 of a write: skip the request if it would change nothing."""
