"""The tests that the docs name as evidence exist."""

import re

import pytest

from tests.support.docs.pages import TOP, name_of, pages


@pytest.mark.parametrize("page", [*pages(), TOP / "tests" / "faults.md"], ids=name_of)
def test_a_page_names_tests_that_exist(page):
    for path, test in re.findall(r"`(tests/[\w/.]+)(?:::(\w+))?`", page.read_text()):
        assert (TOP / path).exists(), path
        assert not test or f"def {test}(" in (TOP / path).read_text(), f"{path}::{test}"
