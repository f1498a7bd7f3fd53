"""`quorumlog cluster top`: watcher.py polls the nodes; view.py selects what to show; screen.py renders it."""
