"""Build the shapes of a model from its type hints, once for each model."""
