"""Connects to an API server, and turns its list and watch responses into objects with a key and a version."""
