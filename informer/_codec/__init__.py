"""Splits JSON and reads single fields from it without decoding whole objects. Also handles YAML and JSON Patch."""
