"""The library's own types for the fields of a model."""
