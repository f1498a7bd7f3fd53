"""The file that says since when a node has supported its newest feature level."""

import time

import pytest

from quorumlog.node.config.level_support import FILE_NAME, supported_since_s


@pytest.mark.parametrize(
    ("stored", "is_kept"),
    [
        (b"8 4 1000\n", True),
        (b"7 4 1000\n", False),  # a new release
        (b"8 3 1000\n", False),  # another release has started in between
        (b"8 4 99999999999\n", False),  # the clock was ahead
        (b"8 4", False),
        (b"\xff\x00", False),
    ],
)
def test_the_time_is_kept_only_through_consecutive_starts(tmp_path, stored, is_kept):
    (tmp_path / FILE_NAME).write_bytes(stored)
    before_s = time.time()
    since_s = supported_since_s(tmp_path, 8, 5)
    assert since_s == 1000 if is_kept else before_s <= since_s <= time.time()
    assert supported_since_s(tmp_path, 8, 6) == pytest.approx(since_s, abs=1)


def test_a_node_starts_although_the_file_cannot_be_written(tmp_path):
    (tmp_path / FILE_NAME).mkdir()
    assert supported_since_s(tmp_path, 8, 1) <= time.time()
