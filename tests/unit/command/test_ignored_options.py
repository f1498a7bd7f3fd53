"""An option takes effect, is refused, or gets a warning."""

import pytest

from tests.support.command.running import run
from tests.support.node.fixtures import client, node, start_node

__all__ = ["client", "node", "start_node"]

pytestmark = pytest.mark.slow


@pytest.mark.sample(6)
@pytest.mark.parametrize(
    ("words", "warning"),
    [
        ("version", "--servers has no effect on quorumlog version"),
        ("consume a -e -n 1 -n 2", "--num is given 2 times"),
        ("consume a -e -o 1 --from-beginning", "--offset has no effect"),
        ("topic create a --if-not-exists -c retention=1d", "--config has no effect on a"),
        ("topic create a --if-not-exists -p 1 -c cleanup=delete", ""),
        ("group set g --max-attempts 3", "--max-attempts has no effect on g"),
    ],
)
async def test_an_option_without_effect_gets_a_warning(node, client, words, warning):
    await client.commit_offsets("g", {("a", 0): 1})
    done = await run(None, "-q", "-s", node.address, *words.split())
    assert done.code == 0
    assert done.err.startswith(f"warning: {warning}") if warning else not done.err


@pytest.mark.slow
async def test_a_record_limit_is_refused_or_holds(node, start_node):
    create = "topic", "create", "t", "-c", "max_record_bytes=2MB"
    assert "at most 1MiB" in (await run(None, "-s", node.address, *create)).err
    large = await start_node("large", limits__record_bytes="2MB")
    assert (await run(None, "-s", large.address, *create)).code == 0
    assert (await run(None, "-s", large.address, "produce", "t", stdin=b"x" * 2_000_000)).code == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("restore {0} --to {0}/data --as other", "warning: --as has no effect with --to"),
        ("restore {0} --topic a --node-id n2", "warning: --node-id has no effect with --topic"),
        ("restore {0} --topic a --keep-all --allow-expiry", "either --keep-all or --allow-expiry"),
        ("restore {0} --topic a --key-file {0}/keys", "the file contains null bytes"),
        ("verify {0} --rate 5", "warning: --rate has no effect on a directory"),
    ],
)
async def test_options_of_restore_and_verify(node, tmp_path_factory, words, said):
    place = tmp_path_factory.mktemp("place")
    (place / "keys").write_bytes("no mark".encode("utf-16-le"))
    assert said in (await run(None, "-s", node.address, *words.format(place).split())).err
