"""Stage 1 of a write: turn the caller's dicts and model instances into a JSON body."""
