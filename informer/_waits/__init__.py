"""Waits for one object: `wait_for` and `wait_for_deletion`.

- `verdicts` has the public functions, and decides how a wait ends.
- `observer` runs an informer for the one object, and reports what it sees until the timeout.
- `polling` replaces that informer's watch with lists if watching is forbidden.
- `summary` describes what an object is waiting for, for the message of a timeout.
"""
