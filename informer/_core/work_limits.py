"""Every limit on work, in the steps of a `WorkBudget`. A step takes about 0.1 µs. docs/limits.md adds them up.

Each limit is a budget of its own, so that one job cannot change the result of another.
"""

# Validating one object

MODEL_STEPS = 20_000_000
"""One pass over an object for a model: the search for colliding hashes, the slow path, or a preparation for pydantic."""
MODEL_STEPS_PER_BYTE = 13
"""Replaces `MODEL_STEPS` for an object of more than 1.5 MB, except for pydantic. Only a union takes more."""
FAST_PATH_SHARE = 0.25
"""The part of that budget which the fast path gets in addition. The slow path may have to repeat all of its work."""
SCHEMA_STEPS = 30_000_000
"""`checks.schema`."""

# Hiding what the reasons of one invalid object quote

DECLARED_SECRETS_STEPS = 2_000_000
"""One search for the secret fields of a model or a schema. It is enough for 9,000 short secrets, or for one huge one."""
OWN_VALUE_STEPS = 15_000
"""The search of one reason for its own hidden value. The value gets `OWN_VALUE_STEPS_PER_3_BYTES` besides."""
OWN_VALUE_STEPS_PER_3_BYTES = 10
STATUS_SEARCH_STEPS = 100_000
"""The search of the status for stored reasons. It can only save one validation."""
WITHOUT_STATUS_STEPS = 10_000_000
"""That validation without the status. It is enough for 1 MB in 30,000 nested objects."""
OTHER_FIELDS_STEPS = 6_000_000
"""The search of all other fields, with its trials. It is enough for a word that occurs in each of 20,000 items."""

# One request

WRITE_STEPS = 30_000_000
"""Encoding one write, and comparing its instances with the stored object."""
SERVER_MESSAGE_STEPS = 4_000_000
"""One search of the server's error or warnings for the hidden strings of the request."""
