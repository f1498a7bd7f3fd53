"""`quorumlog cluster top`: watcher.py asks the nodes; view.py selects what to show; screen.py renders it."""
