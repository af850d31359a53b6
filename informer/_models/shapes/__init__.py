"""The base of all shapes, and their generated fast path."""
