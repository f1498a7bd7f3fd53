"""The releases. This checkout opens the data of each, and runs together with the last.

Never remove or change a line to make a test pass: a failure against a release is a break of compatibility.
"""

from typing import NamedTuple


class Release(NamedTuple):
    commit: str
    level: int  # the highest feature level that it supports


RELEASES = {
    "0.1.0": Release("e65d860ee004e2909b336af37805a03a270389ea", 1),
    "0.1.1": Release("35a39b74bb27d303cdc70f958a340e1b05c355b5", 2),
    "0.2.0": Release("f248bb038e4c1a61f305bd532a1d3e0c3be63043", 3),
    "0.3.0": Release("42e0e66e2ad7fb336fbac9e116196a61aadcbef9", 4),
    "0.4.0": Release("9b4750eef6b86912b98b4e90803a83fc50c944ff", 5),
    "0.5.0": Release("41356244c5c534a63de1e6bcff472f3236152b87", 6),
    "0.6.0": Release("6f31a0f2a66abc11aa8432caf453802c3e3ccd2e", 7),
    "0.7.0": Release("315d81759e414e8f788ac3e346dd70ef21adbba0", 7),
    "0.8.0": Release("10ee33c7f762cc545738f18261ddbd3c142e4e49", 7),
    "0.9.0": Release("f0bb340015f5ba970f3a6d5a915dd0c93733634f", 8),
}

LAST = list(RELEASES)[-1]
