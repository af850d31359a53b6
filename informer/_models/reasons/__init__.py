"""Say why a value is invalid, and what was expected."""
