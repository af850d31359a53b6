"""Stage 5 of a write: remember it, in order to skip repeats and to detect write fights and hot loops."""
