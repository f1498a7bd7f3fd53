"""`quorumlog topic`: topics, their limits and their sizes."""
