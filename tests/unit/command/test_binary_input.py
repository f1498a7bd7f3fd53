"""Compressed and other binary files are not cut into lines."""

import bz2
import gzip
import io
import lzma
import pickle
import tarfile
import zipfile
import zlib

import cramjam
import pytest
import zstandard

from quorumlog.client import UnknownOption
from tests.support.command.input_files import parse
from tests.support.command.running import run, start, usage_error
from tests.support.embedded.logs import values
from tests.support.node.fixtures import client, node, start_node

__all__ = ["client", "node", "start_node"]

pytestmark = pytest.mark.slow

GZIP = gzip.compress(b"a\nb\n", mtime=0)


def write_parquet(path):
    import pyarrow.parquet

    pyarrow.parquet.write_table(pyarrow.table({"id": [1]}), path)


def write_zip(path):
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr("lines", "a\nb\n")


@pytest.mark.parametrize(
    ("write", "call"),
    [
        (write_parquet, "send_frame"),
        (write_zip, "unzip -p"),
        (lambda path: path.write_bytes(GZIP), "gunzip -c"),
    ],
)
def test_a_file_is_refused_before_any_connection(write, call, tmp_path, capsys, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write(path := tmp_path / "input")
    monkeypatch.delattr("quorumlog.command.produce.line_producer.client_of")
    produce = ("produce", "t", "-i", __file__)
    for words in produce, (*produce, "-f", "csv", "-D", ";"), ("local", "--once"):
        said = usage_error((*words, "-i", str(path)), capsys)
        assert call in said
        assert "--whole" in said


def workbook():
    with zipfile.ZipFile(file := io.BytesIO(), "w") as archive:
        archive.writestr("[Content_Types].xml", "<Types/>")
    return file.getvalue()


@pytest.mark.parametrize("flags", ["", "-f csv", "-J", "-K =", "--encoding latin-1", r"-D '\n'"])
@pytest.mark.parametrize(
    ("content", "advice"),
    [
        (zstandard.compress(b"a\n"), "zstd -dc"),
        (bz2.compress(b"a\n"), "bzip2 -dc"),
        (lzma.compress(b"a\n"), "xz -dc"),
        (bytes(cramjam.lz4.compress(b"a\n")), "lz4 -dc"),
        (zlib.compress(b"a\n"), "pigz -dc"),
        (tarfile.TarInfo("lines").tobuf(), "tar -xOf"),
        (workbook(), "save the sheet as CSV"),
        (pickle.dumps(["a\n"], 4), "binary data with null bytes"),
    ],
    ids=range(8),
)
def test_each_kind_gets_its_advice_unless_the_bytes_are_asked_for(content, advice, flags):
    with pytest.raises(UnknownOption, match=advice):
        parse(content, flags)
    assert parse(content, "--whole").pairs == [(None, content)]
    assert b"\n".join(value for _, value in parse(content, "--raw").pairs) == content.removesuffix(b"\n")


async def test_a_pipe_is_refused(node, client):
    await client.create_topic("t")
    done = await run(None, "-s", node.address, "produce", "t", stdin=GZIP)
    assert done.code == 1
    assert "gunzip -c" in done.err
    assert await values(client, "t") == []


@pytest.mark.sample(2)
@pytest.mark.parametrize(
    ("option", "content"), [("--whole", GZIP), ("--raw", GZIP), ("--quiet", b"PAR1 is text")]
)
async def test_text_and_explicitly_binary_input_are_stored(node, client, option, content):
    await client.create_topic("t")
    await run(None, "-s", node.address, "produce", "t", option, stdin=content)
    assert b"\n".join(await values(client, "t")) == content


async def test_a_line_shorter_than_a_signature_is_sent_at_once(node, client):
    await client.create_topic("t")
    process = await start(None, "-s", node.address, "produce", "t")
    process.stdin.write(b"PK\n")
    async with client.consumer("t") as consumer:
        assert (await consumer.getone()).value == b"PK"
    process.stdin.close()
    await process.communicate()
