"""The parts of a drain that decide which pod is evicted when. They send no requests."""
