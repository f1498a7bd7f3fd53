"""Consuming: cursors without I/O, and the shell around them."""
