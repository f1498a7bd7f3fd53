"""The API, the CLI and the configuration read durations and sizes alike."""

import pytest

from quorumlog.client import InvalidRequest
from quorumlog.client.admin.topic_limits import TopicLimits
from quorumlog.client.base.arguments import duration_ms
from quorumlog.command.shell import numbers
from quorumlog.node.config import parse
from quorumlog.proto.units import duration_us, size_bytes

DAY_S = 86_400


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("500ms", 0.5),
        ("1.5h", 5400),
        ("1h30m", 5400),
        ("1 h 30 min", 5400),
        ("7 Days", 7 * DAY_S),
        ("1w", 7 * DAY_S),
    ],
)
def test_a_duration_means_the_same_everywhere(text, seconds):
    assert numbers.seconds(text) == numbers.timeout()(text) == parse.parse_duration(text) == seconds
    assert TopicLimits(retention=text).to_message().retention_ms == seconds * 1000


@pytest.mark.parametrize(
    ("text", "size"),
    [("7", 7), ("5m", 5 * 10**6), ("1.001kB", 1001), ("10 GB", 10**10), ("1TB", 10**12), ("1.5Ki", 1536)],
)
def test_a_size_means_the_same_everywhere(text, size):
    assert numbers.size(text) == parse.parse_size(text) == size
    assert TopicLimits(retention_bytes=text).to_message().retention_bytes == size


@pytest.mark.parametrize(
    "text", ["", " ", "7", "1M", "1 month", "1,5h", "30m1h", "1h30", "-1s", "9" * 20 + "d"]
)
def test_an_unclear_duration_is_refused(text):
    with pytest.raises(ValueError, match="expected"):
        duration_us(text)


@pytest.mark.parametrize("text", ["", "1.5", "1.5B", "1,000", "-1", "5 miles", "9999PiB", "9" * 5000])
def test_an_unclear_size_is_refused(text):
    with pytest.raises(ValueError, match="expected"):
        size_bytes(text)


def test_less_than_a_millisecond_does_not_become_no_limit():
    with pytest.raises(InvalidRequest, match="expected 0 or at least 1ms"):
        duration_ms("retention", "500us")
    assert [duration_ms("retention", text) for text in ("0s", "1500us")] == [0, 1]
