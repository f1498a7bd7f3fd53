import pytest

from tests.support.simulated.cluster import KILLED_COROUTINES


def pytest_itemcollected(item):
    item.add_marker(pytest.mark.filterwarnings(KILLED_COROUTINES))
