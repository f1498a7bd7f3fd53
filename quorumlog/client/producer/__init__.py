"""Producing: a core without I/O, and the shell around it."""
