"""The client of an S3-compatible bucket, for backups and tiered storage. Every request blocks."""

from __future__ import annotations

import base64
import hashlib
import io
import re
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from threading import Lock
from typing import Any, BinaryIO, Final, NamedTuple

from quorumlog.storage.errors import Corrupt, StorageError, StoreUnavailable

S3: Final = "s3://"
URL_FORM: Final = "s3://BUCKET or s3://BUCKET/PREFIX, of letters, digits and . _ - ="
_URL: Final = re.compile(r"s3://[a-z0-9][a-z0-9._-]{1,62}(/[A-Za-z0-9_=-][A-Za-z0-9._=-]*)*")
_URL_LENGTH_MAX: Final = 512  # an object's key has at most 1,024 bytes
_PIECE_BYTES: Final = 256 << 10
# Some S3-compatible stores refuse the checksums that boto3 adds by default. Files have their own.
_COMPATIBLE: Final = {
    "request_checksum_calculation": "when_required",
    "response_checksum_validation": "when_required",
    "s3": {
        "payload_signing_enabled": False
    },  # every body has a signed Content-MD5; SHA-256 takes twice as long
}
_IMPATIENT: Final = {
    "connect_timeout": 15,  # urllib3 also applies it to each write of a request's body
    "read_timeout": 15,
    "retries": {"mode": "standard", "total_max_attempts": 2},
    "max_pool_connections": 16,
}
_RELOAD_S: Final = 30.0  # between two searches for credentials; each takes a fraction of a second of CPU
_REJECTED: Final = (400, 401, 403)  # an expired token gets 400


def is_valid_url(url: str) -> bool:
    """Return whether a URL can be the setting `tiering.bucket`."""
    return len(url) <= _URL_LENGTH_MAX and _URL.fullmatch(url) is not None


class ObjectVersion(NamedTuple):
    """One version of an object, or a delete marker. A bucket without versioning has one per object."""

    name: str
    version_id: str  # empty: the store has no versions
    size: int
    is_current: bool  # a read of `name` returns it


class Bucket:
    """The objects under s3://BUCKET/PREFIX, by relative name. Thread-safe.

    It uses boto3's default credentials, region and endpoint, and reads them again after they were rejected.
    """

    def __init__(
        self, url: str, error: Callable[[str], Exception] = StoreUnavailable, *, is_patient: bool = False
    ) -> None:
        """Do no I/O yet. Failures raise `error`. `is_patient` keeps boto3's long timeouts and retries."""
        self.url = url
        self._bucket, _, prefix = url.removeprefix(S3).partition("/")
        if not self._bucket:
            raise error(f"expected {S3}BUCKET or {S3}BUCKET/PREFIX, got {url}")
        self._prefix = prefix.strip("/") + "/" if prefix.strip("/") else ""
        self._error = error
        self._options = _COMPATIBLE if is_patient else _COMPATIBLE | _IMPATIENT
        self._lock = Lock()
        self._connected: Any = None
        self._connected_s = 0.0

    def prepare(self) -> None:
        """Import boto3 and look up the credentials now. That takes about a second of CPU, and 25 MB."""
        with self._translated_errors(""):
            _ = self._client

    def where(self, name: str) -> str:
        """Return an object's URL."""
        return f"{S3}{self._bucket}/{self._prefix}{name}"

    def names(self, folder: str) -> Sequence[str]:
        """Return the names in a folder, sorted."""
        return sorted(self.sizes(folder))

    def sizes(self, folder: str) -> dict[str, int]:
        """Return the size of each object in a folder, by name."""
        return self.listing(f"{folder}/")

    def versions(self, prefix: str) -> Iterator[list[ObjectVersion]]:
        """Yield pages of all versions and delete markers of the objects whose names start with `prefix`."""
        try:
            for page in self._pages("list_object_versions", prefix):
                yield [
                    ObjectVersion(self._name(each), each["VersionId"], each.get("Size", 0), is_current)
                    for kind in ("Versions", "DeleteMarkers")
                    for each in page.get(kind, ())
                    for is_current in [kind == "Versions" and each["IsLatest"]]
                ]
        except KeyError as error:
            raise self._error(f"{self.where(prefix)}: the store lists versions without {error}") from error
        except Exception as error:
            if _response(error.__cause__)[1] != "NotImplemented":
                raise
            yield from self.objects(prefix)

    def pieces(self, name: str) -> Iterator[bytes]:
        """Yield an object's content in chunks."""
        with self._translated_errors(name):
            found = self._client.get_object(**self._key(name))
            with closing(found["Body"]) as body:
                yield from body.iter_chunks(_PIECE_BYTES)

    def read(self, name: str) -> bytes:
        """Return a small object's content."""
        return b"".join(self.pieces(name))

    def read_if_there(self, name: str) -> bytes | None:
        """Return a small object's content, or None if it does not exist."""
        try:
            return self.read(name)
        except Exception as error:
            if _response(error.__cause__)[1] != "NoSuchKey":
                raise
            return None

    def read_range(self, name: str, first: int, end: int) -> Iterator[bytes]:
        """Yield the bytes from position `first` to before `end`. Raises Corrupt if the object lacks them."""
        try:
            with self._translated_errors(name):
                found = self._client.get_object(**self._key(name), Range=f"bytes={first}-{end - 1}")
                with closing(found["Body"]) as body:
                    if found["ContentLength"] > end - first:
                        raise self._error(f"{self.where(name)}: the store does not support ranged reads")
                    yield from body.iter_chunks(_PIECE_BYTES)
        except Exception as error:
            problems = {"NoSuchKey": "the object is missing", "InvalidRange": "the object is truncated"}
            if problem := problems.get(_response(error.__cause__)[1]):
                raise Corrupt(self.where(name), first, None, problem) from error
            raise

    def write(self, name: str, content: bytes | bytearray) -> None:
        """Write an object. The store verifies its MD5, which a bucket with Object Lock requires."""
        stated = base64.b64encode(hashlib.md5(content, usedforsecurity=False).digest()).decode()
        with self._translated_errors(name):
            self._client.put_object(**self._key(name), Body=io.BytesIO(content), ContentMD5=stated)

    def write_confirmed(self, name: str, content: BinaryIO, md5: bytes) -> None:
        """Write an object, and return only once the store has shown that it holds content with this MD5.

        It takes one request, not a multipart upload, whose ETag is no checksum of the content. With SSE-KMS
        no ETag is, so the object is then read back.
        """
        with self._translated_errors(name):
            stated = base64.b64encode(md5).decode()
            written = self._client.put_object(**self._key(name), Body=content, ContentMD5=stated)
        if written.get("ETag", "").strip('"') != md5.hex():
            stored = hashlib.md5(usedforsecurity=False)
            for piece in self.pieces(name):
                stored.update(piece)
            if stored.digest() != md5:
                raise self._error(f"{self.where(name)}: the store returns other content than was uploaded")

    def delete(self, name: str, version_id: str = "") -> None:
        """Delete an object if it exists. A bucket with versioning erases only the version that is named."""
        with self._translated_errors(name):
            self._client.delete_object(**self._key(name), **{"VersionId": version_id} if version_id else {})

    def erase(self, name: str) -> None:
        """Delete all versions of an object."""
        for each in [each for page in self.versions(name) for each in page if each.name == name]:
            self.delete(name, each.version_id)

    def listing(self, prefix: str) -> dict[str, int]:
        """Return the size of each current object whose name starts with `prefix`."""
        return {each.name: each.size for page in self.objects(prefix) for each in page}

    def folders(self) -> list[str]:
        """Return the names of the folders directly under the URL."""
        pages = self._pages("list_objects_v2", "", Delimiter="/")
        found = (each["Prefix"] for page in pages for each in page.get("CommonPrefixes", ()))
        return [each.removeprefix(self._prefix).rstrip("/") for each in found]

    def objects(self, prefix: str) -> Iterator[list[ObjectVersion]]:
        """Yield pages of the current objects whose names start with `prefix`."""
        for page in self._pages("list_objects_v2", prefix):
            yield [
                ObjectVersion(self._name(each), "", each["Size"], True) for each in page.get("Contents", ())
            ]

    def _pages(self, operation: str, prefix: str, **options: str) -> Iterator[Any]:
        with self._translated_errors(prefix.rstrip("/")):
            paginator = self._client.get_paginator(operation)
            yield from paginator.paginate(Bucket=self._bucket, Prefix=self._prefix + prefix, **options)

    def _key(self, name: str) -> dict[str, str]:
        return {"Bucket": self._bucket, "Key": self._prefix + name}

    def _name(self, listed: dict[str, str]) -> str:
        return listed["Key"].removeprefix(self._prefix)

    @property
    def _client(self) -> Any:
        from boto3.session import Session
        from botocore.config import Config

        with self._lock:
            if self._connected is None:
                self._connected = Session().client("s3", config=Config(**self._options))
                self._connected.meta.events.register("before-sign.s3.ListObjectVersions", _ask_for_s3_format)
                self._connected_s = time.monotonic()
            return self._connected

    @contextmanager
    def _translated_errors(self, name: str) -> Iterator[None]:
        try:
            from botocore.exceptions import NoCredentialsError
        except ImportError as error:
            raise self._error(f'{self.url}: boto3 is not installed: pip install "quorumlog[s3]"') from error
        try:
            yield
        except StorageError:
            raise
        except Exception as error:  # boto3 also raises built-in types: RuntimeError for expired credentials
            is_rejected = isinstance(error, NoCredentialsError) or _response(error)[0] in _REJECTED
            with self._lock:
                if is_rejected and time.monotonic() > self._connected_s + _RELOAD_S:
                    self._connected = None
            raise self._error(f"{self.where(name)}: {error}") from error


def _ask_for_s3_format(request: Any, **_: object) -> None:
    """Make Google Cloud Storage list version ids instead of generations. Other stores ignore the header."""
    request.headers["x-goog-interop-list-objects-format"] = "enabled"


def _response(error: BaseException | None) -> tuple[int, str]:
    """Return the HTTP status and the S3 error code of a botocore error, or (0, "") without a response."""
    response = getattr(error, "response", None) or {}
    return response.get("ResponseMetadata", {}).get("HTTPStatusCode", 0), response.get("Error", {}).get(
        "Code", ""
    )
