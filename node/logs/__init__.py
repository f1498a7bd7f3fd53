"""A node's logging: the log output, an in-memory buffer of recent lines, and the audit log."""
