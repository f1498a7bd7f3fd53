"""Hides the checkout from every Python process of a release.

PYTHONPATH alone is not enough: the finder of an editable install supplies any module that the release lacks.
"""

import sys

sys.meta_path[:] = [
    each for each in sys.meta_path if not each.__module__.startswith("__editable___quorumlog")
]
