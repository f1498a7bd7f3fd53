"""The producer: a core without I/O, and the asyncio code that drives it."""
