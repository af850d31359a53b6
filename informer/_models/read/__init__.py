"""Read one object into a model, or into the problems that make it invalid."""
