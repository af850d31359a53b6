"""Value types, errors and asyncio helpers that all other layers share."""
