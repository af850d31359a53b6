"""Describe an invalid object, and the commands that fix it."""
