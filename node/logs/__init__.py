"""A node's logging: its log, the most recent lines, and the audit log."""
