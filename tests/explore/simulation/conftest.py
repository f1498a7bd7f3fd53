"""What simulations share: silence."""

from __future__ import annotations

import gc
import logging
import warnings
from collections.abc import Iterator
from pathlib import Path

import pytest


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Processes are killed amid their work, and runs end amid it: some coroutines have not begun by then."""
    for item in items:
        if Path(__file__).parent in item.path.parents:
            item.add_marker(
                pytest.mark.filterwarnings("ignore:coroutine .* was never awaited:RuntimeWarning")
            )


@pytest.fixture(autouse=True)
def _silence() -> Iterator[None]:
    """What simulated nodes log is no news: the trace tells it. What a run has left behind ends here."""
    logging.disable(logging.CRITICAL)
    yield
    logging.disable(logging.NOTSET)
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        gc.collect()
