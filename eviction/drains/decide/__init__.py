"""The parts of a drain that decide which pod goes when. They send nothing."""
