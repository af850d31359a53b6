"""Decide which key is next, and when."""
