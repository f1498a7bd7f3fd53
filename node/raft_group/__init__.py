"""One Raft group on this node: its consensus, state machine and log, and proposals to it."""
