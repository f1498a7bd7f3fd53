"""Passwords and tokens: how a client presents them, and the verifiers that the log stores."""
