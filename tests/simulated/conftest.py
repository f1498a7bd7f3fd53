"""The fixtures of simulated clusters. An `async def` test in this folder runs in virtual time."""

import inspect
from functools import wraps

import pytest

from tests.support.reports import SHOWN_ON_FAILURE
from tests.support.seeds import seed_for
from tests.support.simulated.cluster import KILLED_COROUTINES, SimulatedCluster


@pytest.hookimpl(tryfirst=True)
def pytest_pycollect_makeitem(collector, name, obj):
    """Hide an asynchronous test from pytest-asyncio, whose loop would be a real one."""
    if name.startswith("test_") and inspect.iscoroutinefunction(obj):

        @wraps(obj)
        def test(**arguments):
            arguments["cluster"].run(obj(**arguments))

        setattr(collector.obj, name, test)


def pytest_itemcollected(item):
    item.add_marker(pytest.mark.filterwarnings(KILLED_COROUTINES))


@pytest.fixture
def cluster(request):
    """Three nodes that agree on a leader, or what the marker `simulated` asks for. Each case has its seed."""
    marker = request.node.get_closest_marker("simulated")
    simulated = SimulatedCluster(seed=seed_for(request.node.name), **(marker.kwargs if marker else {}))
    request.node.stash.setdefault(SHOWN_ON_FAILURE, []).append(simulated)
    with simulated:
        yield simulated
