"""Stage 3 of a write: check who owns the object, and check the owner references that would be sent."""
