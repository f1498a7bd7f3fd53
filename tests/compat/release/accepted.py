"""The accepted differences from the last release. Any other fails the tests.

Each table maps a regular expression for whole lines of a comparison to the words with which the changelog
announces that change under "Action required".
"""

import re
from collections.abc import Iterable, Mapping

INTERNAL = ""  # no program notices it

PYTHON_API = {
    r".*\.read_key: the default of count was 1000, is None": "`count=1000`",
    r".*\.AsyncTable: parameter consistency is new and required": INTERNAL,  # only a client makes one
}
PROTOS = {}
OUTPUT = {}
EVENTS = {}


def check(differences: Iterable[str], accepted: Mapping[str, str]) -> None:
    """Fail unless each difference is accepted, and each accepted one occurs."""
    lines = sorted(differences)
    found = [line for line in lines if not any(re.fullmatch(each, line) for each in accepted)]
    assert not found, "\n".join(found)
    unused = [each for each in accepted if not any(re.fullmatch(each, line) for line in lines)]
    assert not unused, f"remove these from the accepted differences: {unused}"
