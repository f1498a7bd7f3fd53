"""The consumer: a core and cursors without I/O, and the asyncio code that drives them."""
