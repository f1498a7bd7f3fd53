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
    r".*Transaction\.expect_unchanged: is gone": "Replace `expect_unchanged()`",
    r".*\.Group(: parameter unplaced_lag|\.unplaced_lag:) is gone": "`Group.unplaced_lag`",
    r".*Consumer\.high_watermark: is gone": "`high_watermark()`",
    r".*(: parameter key_guards|\.Topic\.key_guards:) is gone": "`key_guards`",
    r".*\.Topic: parameter \w+ is no longer at position 1[4-7]": INTERNAL,  # only a client makes one
}
PROTOS = {
    r".*\.(ReadValue(\.\w+)?|TopicBatch\.read|TransactGuard\.read): .* is gone": "`ReadValue`",
    r".*\.accepts_packed: .* is gone": "`accepts_packed`",
    r".*\.forwards_to_members: .* is gone": "`forwards_to_members`",
    r".*\.has_append_times: .* is gone": "`has_append_times`",
    r".*\.unsubscribed_delayed: .* is gone": "`unsubscribed_delayed`",
    r".*\.Hello\.takes_short: .* is gone": INTERNAL,
}
OUTPUT = {
    r"topic .*\.key_guards is gone": "`key_guards`",
    r"/status: \.forwards_to_members is gone": "`forwards_to_members`",
    r"group describe \w+: \.unplaced_lag is gone": "`Group.unplaced_lag`",
}
EVENTS = {}


def check(differences: Iterable[str], accepted: Mapping[str, str]) -> None:
    """Fail unless each difference is accepted, and each accepted one occurs."""
    lines = sorted(differences)
    found = [line for line in lines if not any(re.fullmatch(each, line) for each in accepted)]
    assert not found, "\n".join(found)
    unused = [each for each in accepted if not any(re.fullmatch(each, line) for line in lines)]
    assert not unused, f"remove these from the accepted differences: {unused}"
