"""One function parses host:port, and a lint rule refuses copies of it."""

import pytest

from quorumlog.proto.grpc_names import host_of, join_address, split_address
from tools.lint import ADDRESSES, address_parsers


@pytest.mark.parametrize(
    ("address", "host", "port"), [("a.b:65535", "a.b", 65535), ("[::1]:9650", "::1", 9650), (":0", "", 0)]
)
def test_an_address_is_split_and_joined_again(address, host, port):
    assert split_address(address) == (host, port)
    assert host_of(address) == host
    assert join_address(host, port) == address


@pytest.mark.parametrize("address", ["", "9650", "a", "a:", "a:-1", "a: 1", "a:65536", "a:\u0661", "[::1]"])
def test_an_address_without_a_valid_port_is_refused(address):
    with pytest.raises(ValueError, match="expected host:port"):
        split_address(address)
    assert host_of(address) == ""


@pytest.mark.parametrize("source", ['a.rpartition(":")', 'a.rsplit(":", 1)'])
def test_lint_refuses_another_parser(source):
    assert len(list(address_parsers("node/new.py", source))) == 1
    assert list(address_parsers(ADDRESSES, source)) == []
