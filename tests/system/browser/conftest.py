"""A browser, and the nodes of the node's unit tests."""

from collections.abc import Iterator

import pytest

from tests.support.browser import Browser, browser_command, start_browser
from tests.support.node.fixtures import pair, start_node

__all__ = ["pair", "start_node"]


@pytest.fixture(scope="module")
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    command = browser_command()
    if command is None:
        pytest.skip("no Chromium is installed")
    with start_browser(command, tmp_path_factory.mktemp("browser")) as browser:
        yield browser
