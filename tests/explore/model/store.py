"""Store: stands in for a bucket with versioning. Each version is a file, so that disk.py can search it."""

from __future__ import annotations

import base64
import os
from contextlib import contextmanager
from io import BytesIO
from itertools import count
from types import SimpleNamespace

from quorumlog.storage.tiering.bucket import Bucket

URL = "s3://model"
# The requests that fail. A "download" is the cleaner's, and a "read" is a consumer's.
OUTAGES = ("write", "download", "list", "delete"), ("write",), ("response",), ("download",), ("delete",)
EVERYTHING = (*OUTAGES[0], "read")
EXPIRED = (*EVERYTHING, "credentials")
_PAGE = 2


class Store:
    def __init__(self, directory):
        directory.mkdir()
        self.directory = directory
        self.versions = {}  # by id: the object's name
        self.current = {}  # by name: the id of the version that a read returns
        self.failing = ()
        self.delays = (
            ""  # "repeated": a PUT succeeds, and arrives again later; "late": it fails, and arrives later
        )
        self.in_flight = []  # the name and content of those PUTs
        self.uploads = self.deletions = 0
        self.on_change = lambda: None
        self._ids = count(1)

    def copy(self, directory):
        """Return a store with the current objects, and without faults."""
        copied = Store(directory)
        for name, version_id in self.current.items():
            os.link(self.directory / version_id, directory / version_id)
            copied.versions[version_id] = name
            copied.current[name] = version_id
        return copied

    def put(self, name, content):
        if self.delays:
            self.in_flight.append((name, content))
        if self.delays == "late":
            raise TimeoutError("the request is still in flight")
        self.add(name, content)

    def attempt(self, request):
        if request in self.failing and "credentials" in self.failing:
            raise RuntimeError("Credentials were refreshed, but they are still expired.")  # as botocore does
        if request in self.failing:
            raise ConnectionError(f"no {request} during an outage")

    def add(self, name, content):
        version_id = str(next(self._ids))
        (self.directory / version_id).write_bytes(content)
        self.versions[version_id], self.current[name] = name, version_id
        self.uploads += name.endswith(".data")
        self.on_change()

    def remove(self, name, version_id):
        """Without an id, the versions stay."""
        if self.versions.pop(version_id, None):
            (self.directory / version_id).unlink()
        if name in self.current and version_id in (None, self.current[name]):
            del self.current[name]
            self.deletions += name.endswith(".data")
        self.on_change()


class StoreClient(Bucket):
    """The real client, on a stand-in for boto3. `reading`: the kind of request that its reads are."""

    def __init__(self, store, reading, url):
        super().__init__(url)
        self._store, self._reading = store, reading

    @property
    def _client(self):
        return self

    def folders(self):
        return sorted({name.partition("/")[0] for name in self.listing("")})

    def get_paginator(self, operation):
        return SimpleNamespace(paginate=lambda **request: self._list(request["Prefix"], operation))

    def _list(self, prefix, operation):
        store = self._store
        store.attempt("list")
        found = [
            {
                "Key": name,
                "VersionId": each,
                "Size": (store.directory / each).stat().st_size,
                "IsLatest": each == store.current.get(name),
            }
            for each, name in store.versions.items()
            if name.startswith(prefix) and ("versions" in operation or each == store.current.get(name))
        ]
        kind = "Versions" if "versions" in operation else "Contents"
        return [{kind: found[first : first + _PAGE]} for first in range(0, len(found), _PAGE)]

    def get_object(self, **request):
        self._store.attempt(self._reading)
        if (version_id := self._store.current.get(request["Key"])) is None:
            raise _NoSuchKey
        content = (self._store.directory / version_id).read_bytes()
        first, last = map(int, request.get("Range", f"=0-{len(content)}").partition("=")[2].split("-"))
        return {"Body": _Body(content := content[first : last + 1]), "ContentLength": len(content)}

    def put_object(self, **request):
        with self._changing("write"):
            self._store.put(request["Key"], request["Body"].read())
        return {"ETag": base64.b64decode(request["ContentMD5"]).hex()}

    def delete_object(self, **request):
        with self._changing("delete"):
            self._store.remove(request["Key"], request.get("VersionId"))

    @contextmanager
    def _changing(self, request):
        self._store.attempt(request)
        yield
        self._store.attempt("response")


class _NoSuchKey(Exception):
    def __init__(self):
        self.response = {"Error": {"Code": "NoSuchKey"}}


class _Body(BytesIO):
    def iter_chunks(self, size):
        return iter(lambda: self.read(size), b"")
