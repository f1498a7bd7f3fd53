"""The lint rule that keeps shared test code in tests/support."""

import pytest

from tools.lint import imports_of_tests


@pytest.mark.parametrize(
    ("source", "count"),
    [
        ("from tests.conftest import cluster", 1),
        ("from tests import conftest", 1),
        ("import tests.unit.project.test_ci as ci", 1),
        ("def late():\n    from tests.unit.project.test_ci import ROOT", 1),
        ("from . import test_ci", 1),
        ("from ..node.conftest import node", 1),
        ("async def _until(condition): ...", 1),
        ("from tests.support.waiting import until", 0),
        ("from tests.support.client.offset_stores import test_connections_of_sqlalchemy", 0),
    ],
)
def test_only_support_is_shared(source, count):
    assert len(list(imports_of_tests("tests/unit/project/test_new.py", source))) == count
