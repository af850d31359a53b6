"""The parts that decide, for any controller. They send nothing, and import neither asyncio nor a client."""
