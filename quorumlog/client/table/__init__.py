"""Tables: a local copy of the newest value of each key in a topic, kept in memory or in SQLite."""
