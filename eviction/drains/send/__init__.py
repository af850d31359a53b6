"""The parts of a drain that talk to the server."""
