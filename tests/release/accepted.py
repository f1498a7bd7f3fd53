"""The differences from a release that are accepted. Every other difference fails the tests."""

# Release -> the line that a comparison reports -> why it is accepted.
ACCEPTED = {
    "e65d860": {
        "quorumlog: __all__ lacks open": "the releases disagree, and `import *` would shadow the builtin",
    },
}


def unaccepted(commit: str, differences: list[str]) -> list[str]:
    """Return the differences from this release that are not in the table."""
    return [each for each in differences if each not in ACCEPTED.get(commit, {})]
