"""A certificate that a process may not read gets an error with the file, and a command that mends it."""

import os
import re
import shlex
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path

import pytest

from quorumlog.client.base.errors import UnknownOption
from quorumlog.node.config.node_config import ConfigError, build, known
from quorumlog.node.security.grants import Grants
from quorumlog.node.security.tls import Certificates
from tests.support.certificates import TestAuthority

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")

USER = 9650


@contextmanager
def as_the_images_user():
    os.setresuid(USER, USER, 0)
    try:
        yield
    finally:
        os.setresuid(0, 0, 0)


@pytest.fixture
def authority():
    with tempfile.TemporaryDirectory() as directory:  # only its owner can enter pytest's directory
        Path(directory).chmod(0o755)
        yield TestAuthority(Path(directory, "certs"))


def follow_the_advice(attempt, kind):
    """Run the command of each error until the attempt succeeds, and return the errors."""
    errors = []
    for _ in range(5):
        try:
            with as_the_images_user():
                attempt()
        except kind as error:
            errors.append(error)
            command = re.search(r"`(ch\w+ .*?)`", getattr(error, "hint", str(error)))[1]
            subprocess.run(shlex.split(command), check=True)
        else:
            return errors
    raise AssertionError(errors)


def test_a_node_names_each_file_and_its_fix(authority):
    files = authority.node("n1")
    settings = {f"tls.{name}": str(getattr(files, name)) for name in ("certificate", "key", "authority")}
    given = known({"node_id": "n1", "data": "data", **settings}, "settings")
    errors = follow_the_advice(lambda: Certificates(build(given).tls, "test", "n1"), ConfigError)
    assert [error.key for error in errors] == ["tls.certificate", *settings]  # the directory comes first
    assert all(settings[error.key] in str(error) for error in errors)


def test_a_client_names_each_file_and_its_fix(authority):
    tls = authority.client("billing")
    errors = follow_the_advice(lambda: (tls.stamp(), tls.contents()), UnknownOption)
    files = tls.ca, tls.ca, tls.cert, tls.key
    assert all(str(file) in error.message for file, error in zip(files, errors, strict=True))


def test_a_grants_file_gets_the_same_advice(authority):
    (file := authority.directory / "grants.toml").touch(0o600)
    file.write_text('[[grant]]\nclients = ["billing"]\nroles = ["produce"]\n')
    errors = follow_the_advice(lambda: Grants(file), ConfigError)
    assert [error.key for error in errors] == ["authorization.grants"] * 2
