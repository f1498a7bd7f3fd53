"""Store: stands in for a bucket with versioning. Each version is a file, so that disk.py can search it."""

from __future__ import annotations

from itertools import count

from quorumlog.storage.bucket import ObjectVersion
from quorumlog.storage.errors import Corrupt, StoreUnavailable

URL = "s3://model"
# The requests that fail. A "download" is the cleaner's, and a "read" is a consumer's.
OUTAGES = ("write", "download", "list", "delete"), ("write",), ("response",), ("download",), ("delete",)
EVERYTHING = (*OUTAGES[0], "read")
_PAGE = 2


class Store:
    def __init__(self, directory):
        directory.mkdir()
        self.directory = directory
        self.versions = {}  # by id: the object's name
        self.failing = ()
        self.uploads = self.deletions = 0
        self.on_change = lambda: None
        self._ids = count(1)

    def attempt(self, request):
        if request in self.failing:
            raise StoreUnavailable(f"{URL}: no {request} during an outage")

    def add(self, name, content):
        version_id = str(next(self._ids))
        (self.directory / version_id).write_bytes(content)
        self.versions[version_id] = name
        self.uploads += name.endswith(".data")
        self.on_change()

    def remove(self, version_id):
        if name := self.versions.pop(version_id, None):
            (self.directory / version_id).unlink()
            self.deletions += name.endswith(".data")
            self.on_change()

    def current(self, name):
        return next((each for each in reversed(self.versions) if self.versions[each] == name), None)


class StoreClient:
    """The part of `Bucket` that tiered storage uses. `reading`: the kind of request that its reads are."""

    def __init__(self, store, reading, url):
        self.url, self._store, self._reading = url, store, reading

    def prepare(self):
        pass

    def where(self, name):
        return f"{self.url}/{name}"

    def versions(self, prefix):
        store = self._store
        store.attempt("list")
        found = [
            ObjectVersion(name, each, (store.directory / each).stat().st_size, each == store.current(name))
            for each, name in store.versions.items()
            if name.startswith(prefix)
        ]
        yield from (found[first : first + _PAGE] for first in range(0, len(found), _PAGE))

    def objects(self, prefix):
        return ([each for each in page if each.is_current] for page in self.versions(prefix))

    def read_range(self, name, first, end):
        self._store.attempt(self._reading)
        if (version_id := self._store.current(name)) is None:
            raise Corrupt(self.where(name), first, None, "the object is missing")
        yield (self._store.directory / version_id).read_bytes()[first:end]

    def write(self, name, content):
        self._store.attempt("write")
        self._store.add(name, content)
        self._store.attempt("response")

    def write_confirmed(self, name, content, _md5):
        self.write(name, content.read())

    def delete(self, _name, version_id=""):
        self._store.attempt("delete")
        self._store.remove(version_id)  # without an id, a real store only adds a delete marker
        self._store.attempt("response")
