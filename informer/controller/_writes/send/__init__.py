"""Stage 4 of a write: send the request to the API server."""
