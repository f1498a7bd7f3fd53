"""Uploads and downloads, with an object store on loopback that misbehaves."""

import hashlib
from array import array
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer
from io import BytesIO
from threading import Thread

import pytest

from quorumlog.proto.batch import Record
from quorumlog.proto.checksum import crc32c
from quorumlog.storage.archive.request import RewriteFailed
from quorumlog.storage.archive.rewrite import rewrite_all
from quorumlog.storage.archive.source import OpenFiles
from quorumlog.storage.archive.upload import Uploader
from quorumlog.storage.disk.files import OsFiles
from quorumlog.storage.errors import Corrupt, StoreUnavailable
from quorumlog.storage.format import ARCHIVE_HEADER_BYTES
from quorumlog.storage.format.remote_file import ObjectName, RemoteFile
from quorumlog.storage.lifecycle.segment_directory import SegmentDirectory
from quorumlog.storage.tiering.bucket import Bucket, ObjectVersion
from quorumlog.storage.tiering.download import download
from tests.support.object_store import Seaweed
from tests.support.storage.archive import TOPIC, Shelf

pytestmark = pytest.mark.slow  # boto3 takes long to load

URL = "s3://bucket/prefix"
STORED = 200, b""  # without an ETag


def error(status, code):
    return status, f"<Error><Code>{code}</Code></Error>".encode()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.server.requests.append(self)
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, body = self.server.responses.pop(0)
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)

    def do_PUT(self):
        self.do_GET()

    def log_message(self, *_):
        pass


@pytest.fixture
def store(tmp_path):
    """A server that records its `requests`, and sends the statuses and bodies in `responses` in order."""
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.requests, server.responses = [], []
        thread = Thread(target=server.serve_forever, args=(0.01,))
        with Seaweed(tmp_path).in_environment(server.server_port):  # only its variables: it is not started
            thread.start()
            yield server
        server.shutdown()
        thread.join()


@pytest.fixture
def bucket(store):
    return Bucket(URL)


@pytest.fixture
def upload(bucket, tmp_path):
    """A request to upload an archive file, the OpenFiles to execute it with, and the file's path."""
    shelf, directory = Shelf(), SegmentDirectory(OsFiles(), tmp_path)
    request = replace(shelf.write([[[Record(b"value")]]]), bucket=URL, uploads_to="ab", extents=())
    (name,) = request.files
    path = directory.file(name, "data")
    path.write_bytes(shelf.directory.files.names[shelf.directory.file(name, "data")].cached)
    return request, OpenFiles(directory, directory, bucket=bucket), path


def test_a_store_without_versions_lists_its_current_objects(store, bucket):
    listed = b"<Contents><Key>prefix/a/b</Key><Size>3</Size></Contents>"
    store.responses += [
        error(501, "NotImplemented"),
        (200, b"<ListBucketResult>%s</ListBucketResult>" % listed),
    ]
    assert list(bucket.versions("a/")) == [[ObjectVersion("a/b", "", 3, True)]]


@pytest.mark.parametrize(
    ("response", "raised"),
    [
        pytest.param(error(404, "NoSuchKey"), Corrupt, id="missing"),
        pytest.param(error(416, "InvalidRange"), Corrupt, id="truncated"),
        pytest.param(error(403, "AccessDenied"), StoreUnavailable, id="denied"),
        pytest.param((200, b"the whole object"), StoreUnavailable, id="range ignored"),
    ],
)
def test_a_failed_ranged_read_is_corruption_only_if_the_bytes_are_lost(store, bucket, response, raised):
    store.responses.append(response)
    with pytest.raises(raised):
        next(bucket.read_range("name", 2, 5))
    assert [each.headers["Range"] for each in store.requests] == ["bytes=2-4"]


def test_an_upload_without_a_matching_etag_is_read_back(store, bucket):
    md5 = hashlib.md5(b"content", usedforsecurity=False).digest()
    store.responses += [STORED, (200, b"content"), STORED, (200, b"altered")]
    bucket.write_confirmed("name", BytesIO(b"content"), md5)
    with pytest.raises(StoreUnavailable):
        bucket.write_confirmed("name", BytesIO(b"content"), md5)
    assert [each.command for each in store.requests] == ["PUT", "GET"] * 2


@pytest.mark.parametrize(("reload_s", "key"), [(-1, "renewed"), (1e9, "key")], ids=["old", "recent"])
def test_rejected_credentials_are_reloaded_unless_they_are_recent(store, bucket, monkeypatch, reload_s, key):
    store.responses += [error(403, "AccessDenied"), (200, b"content")]
    bucket.prepare()
    with monkeypatch.context() as patch:
        patch.setattr("quorumlog.storage.tiering.bucket._RELOAD_S", reload_s)
        patch.setenv("AWS_ACCESS_KEY_ID", "renewed")
        with pytest.raises(StoreUnavailable):
            bucket.read("name")
        assert bucket.read("name") == b"content"
    assert f"Credential={key}/" in store.requests[-1].headers["Authorization"]


def test_a_downloaded_piece_is_verified(store, bucket):
    remote = RemoteFile(ObjectName(b"f", TOPIC, 1, 0), 9, 4, 4, array("I", [0, crc32c(b"index")]))
    store.responses += [(206, b"index"), (206, b"indey")]
    assert b"".join(download(bucket, remote, 1)) == b"index"
    with pytest.raises(Corrupt) as raised:
        list(download(bucket, remote, 1))
    assert (raised.value.file, raised.value.position) == (f"{URL}/{remote.name}", 4)


def test_a_corrupt_file_is_not_uploaded(store, upload):
    request, opened, path = upload
    content = bytearray(path.read_bytes())
    content[ARCHIVE_HEADER_BYTES] ^= 1
    path.write_bytes(content)
    (outcome,) = (each for each in rewrite_all([request], opened, "m") if not isinstance(each, int))
    assert (type(outcome), outcome.file) == (Corrupt, path.name)
    assert (store.requests, list(path.parent.iterdir())) == ([], [path])


def test_an_object_that_is_present_gets_the_same_stub_without_an_upload(store, upload):
    request, opened, path = upload
    store.responses += [STORED, (200, path.read_bytes())]
    first = Uploader(request, opened, "first")
    list(first.steps())
    put, _ = store.requests
    assert put.body == path.read_bytes()
    second = Uploader(request, opened, "second", {put.path.removeprefix("/bucket/prefix/")})
    list(second.steps())
    assert (second.rewritten.files, len(store.requests)) == (first.rewritten.files, 2)


def test_after_an_outage_only_local_rewrites_are_attempted(store, upload):
    request, opened, _ = upload
    store.responses.append(error(403, "AccessDenied"))
    steps = rewrite_all([request, request, replace(request, bucket="", uploads_to="")], opened, "m")
    first, second, local = (each for each in steps if not isinstance(each, int))
    assert (type(first), type(second), len(store.requests)) == (RewriteFailed, RewriteFailed, 1)
    assert len(local.files) == 1


def test_versions_are_requested_in_the_format_of_s3_and_another_is_an_error(store, bucket):
    listed = b"<Version><Key>prefix/a</Key><Generation>1</Generation><IsLatest>true</IsLatest></Version>"
    store.responses.append((200, b"<ListVersionsResult>%s</ListVersionsResult>" % listed))
    with pytest.raises(StoreUnavailable):
        list(bucket.versions("a"))
    assert store.requests[0].headers["x-goog-interop-list-objects-format"] == "enabled"


def test_every_write_has_a_signed_md5(store, bucket):
    store.responses.append(STORED)
    bucket.write("name", bytearray(b"content"))
    (request,) = store.requests
    assert (request.body, request.headers["Content-MD5"]) == (b"content", "mgNkuembtIDdJeHwKEyFVQ==")
    assert "content-md5" in request.headers["Authorization"]
