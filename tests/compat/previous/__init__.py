"""The releases that this checkout must stay compatible with (docs/reference/compatibility.md).

Never remove or change a line to make a test pass: a failure against a release is a break of compatibility.
"""

# The commit of each release, oldest first, and the highest feature level that it supports.
RELEASES = {
    "e65d860ee004e2909b336af37805a03a270389ea": 1,
    "35a39b74bb27d303cdc70f958a340e1b05c355b5": 2,
    "f248bb038e4c1a61f305bd532a1d3e0c3be63043": 3,
    "42e0e66e2ad7fb336fbac9e116196a61aadcbef9": 4,
    "9b4750eef6b86912b98b4e90803a83fc50c944ff": 5,
    "41356244c5c534a63de1e6bcff472f3236152b87": 6,
    "6f31a0f2a66abc11aa8432caf453802c3e3ccd2e": 7,
    "315d81759e414e8f788ac3e346dd70ef21adbba0": 7,
    "10ee33c7f762cc545738f18261ddbd3c142e4e49": 7,
}

LAST = list(RELEASES)[-1]
COMMITS = [commit[:7] for commit in RELEASES]  # short, for the names of tests
