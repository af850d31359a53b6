"""The parts that send: one eviction, and one pass over a node."""
