"""Rights as they are typed and shown."""

from types import SimpleNamespace

import pytest

from quorumlog.client.base.access import Rights
from quorumlog.command.access.grant import columns, rights_of


@pytest.mark.parametrize(
    ("given", "topics"),
    [((), None), (("a, b",), ["a", "b"]), (("a", "b,c"), ["a", "b", "c"]), (("",), []), (("a", " "), [])],
)
def test_no_name_is_dropped_and_an_empty_option_never_means_all(given, topics):
    options = SimpleNamespace(roles="produce, consume", topics=given, groups=(), producers=())
    assert rights_of(options) == {
        "roles": ["produce", "consume"],
        "topics": topics,
        "groups": None,
        "producers": None,
    }


def test_a_named_role_is_not_shown_as_covering_everything():
    assert columns(Rights(("consume",), (), (), ())) == ["consume", "all", "all", "all"]
    assert columns(Rights(("shop",), (), (), ())) == ["shop", *["as in the role"] * 3]
