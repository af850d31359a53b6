"""The parts of a drain that send requests to the API server."""
