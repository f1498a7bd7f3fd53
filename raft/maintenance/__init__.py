"""Work beside replication: on files, away from the event loop, and on the peers' confirmations."""
