"""Background work beside replication: sealing, checking, repairing and deleting files, and disk health."""
