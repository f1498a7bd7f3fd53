"""Deprecated: use `quorumlog accept-directory`, or `quorumlog.node.accept_directory`."""

import sys

from quorumlog.node.accept_directory import *  # noqa: F403 - an alias of the whole module
from quorumlog.node.accept_directory import main

if __name__ == "__main__":
    sys.exit(main())
