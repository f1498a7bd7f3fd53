"""A real S3-compatible store on loopback, SeaweedFS, and a relay that makes it fail.

micromamba create --prefix var/weed --channel conda-forge seaweedfs
PATH=$PWD/var/weed/bin:$PATH .venv/bin/pytest tests/cluster/tiering
"""

import asyncio
import json
import os
import shutil
import subprocess
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from unittest.mock import patch

from quorumlog.client.base.loop_thread import LoopThread
from quorumlog.local.addresses import free_ports
from quorumlog.testing.relay import Relay
from tests.support.waiting import eventually

WEED = shutil.which("weed")
SERVERS = ("master", "volume", "filer", "s3")
THROTTLED = b"<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>"
DENIED = b"<Error><Code>AccessDenied</Code><Message>Access Denied</Message></Error>"


class Seaweed:
    """The store's process, as a context manager. `client` is a boto3 client that bypasses any relay."""

    def __init__(self, directory):
        self._directory = directory
        self._ports = free_ports(2 * len(SERVERS))
        self._numbers = count()
        self.port = self._ports[SERVERS.index("s3")]

    def __enter__(self):
        from boto3.session import Session
        from botocore.config import Config

        directory, ports = self._directory, self._ports
        account = {
            "name": "a",
            "credentials": [{"accessKey": "key", "secretKey": "secret"}],
            "actions": ["Admin"],
        }
        (directory / "s3.json").write_text(json.dumps({"identities": [account]}))
        options = [f"-{name}.port={port}" for name, port in zip(SERVERS, ports, strict=False)]
        options += [
            f"-{name}.port.grpc={port}" for name, port in zip(SERVERS, ports[len(SERVERS) :], strict=True)
        ]
        options += [
            "-ip=127.0.0.1",
            "-ip.bind=127.0.0.1",
            "-master.volumeSizeLimitMB=1000",
            "-volume.max=2000",  # each bucket takes seven
        ]
        options += ["-master.telemetry=false", "-s3.port.iceberg=0", "-master.peers=none"]
        options += [f"-{name}.localSocket={directory / name}.sock" for name in ("filer", "s3")]
        command = [
            WEED,
            "server",
            f"-dir={directory}",
            "-s3",
            f"-s3.config={directory / 's3.json'}",
            *options,
        ]
        with (directory / "log").open("wb") as log:
            self._process = subprocess.Popen(command, stdout=log, stderr=log)
        try:
            with self.in_environment():
                self.client = Session().client("s3", config=Config(retries={"total_max_attempts": 1}))
            eventually(self._is_up, "the store responds", units=60)
            for _ in range(2):  # for 15 s after its start, the store may allocate only one volume
                self.new_bucket()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self._process.kill()  # a graceful stop takes most of a minute
        self._process.wait()
        for port in self._ports:
            for path in Path("/tmp").glob(f"seaweedfs-*-{port}.sock"):
                path.unlink()

    @contextmanager
    def in_environment(self, port=None):
        """Make this process and its children use the store, or the relay on `port`, and no other."""
        others = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
        own = {
            "AWS_CONFIG_FILE": os.devnull,
            "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_ACCESS_KEY_ID": "key",
            "AWS_SECRET_ACCESS_KEY": "secret",
            "AWS_DEFAULT_REGION": "us-east-1",
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{port or self.port}",
            "no_proxy": "127.0.0.1",
        }
        with patch.dict(os.environ, others | own, clear=True):
            yield

    def new_bucket(self, name="", *, is_versioned=False):
        name = name or f"bucket-{next(self._numbers)}"
        self.client.create_bucket(Bucket=name)
        eventually(lambda: self._takes_first_write(name), "the bucket has volumes", units=60)
        self.client.delete_object(Bucket=name, Key="first")
        if is_versioned:
            self.client.put_bucket_versioning(Bucket=name, VersioningConfiguration={"Status": "Enabled"})
        return name

    def versions(self, bucket):
        """Return the key and version id of everything in a bucket, delete markers included."""
        pages = self.client.get_paginator("list_object_versions").paginate(Bucket=bucket)
        found = (
            each for page in pages for kind in ("Versions", "DeleteMarkers") for each in page.get(kind, ())
        )
        return sorted((each["Key"], each["VersionId"]) for each in found)

    def _takes_first_write(self, bucket):
        """It allocates volumes, and fails if an older heartbeat makes the master forget them for a while."""
        with suppress(self.client.exceptions.ClientError):
            self.client.put_object(Bucket=bucket, Key="first", Body=b"first")
            return True
        return False

    def _is_up(self):
        with suppress(Exception):
            self.client.list_buckets()
            return True
        return False


class FaultyRelay(Relay):
    """Forwards to the store from a thread. `fault` applies to the requests whose method is in `methods`.

    down: the connection is reset; silent: nothing is forwarded until the fault ends; throttled: 503;
    denied: 403; unanswered: the store executes the request, and the response is lost.
    """

    def __init__(self, target_port):
        super().__init__()
        self.fault = None
        self.methods = (b"GET", b"PUT", b"DELETE")
        self.only = b""  # the fault applies only to requests that contain this
        self.requests = []  # the first line of each
        self._target = f"127.0.0.1:{target_port}"
        self._rejected, self._muted = set(), set()  # pipes

    def __enter__(self):
        self._thread = LoopThread()
        address = self._thread.run(self.serve("store", "127.0.0.1:0", self._target, dialler="node"))
        self.port = int(address.rpartition(":")[2])
        return self

    def __exit__(self, *_):
        self._thread.run(self.close())
        self._thread.stop()

    async def intercept(self, pipe, link, chunk):
        if link == ("store", "node"):
            if pipe in self._muted and not chunk.startswith(b"HTTP/1.1 100"):
                raise ConnectionResetError
        elif (method := chunk[:8].partition(b" /")[0]) in (b"GET", b"PUT", b"DELETE"):
            self.requests.append(chunk.partition(b"\r\n")[0].decode())
            while (fault := self._fault_for(method, chunk)) == "silent":  # noqa: ASYNC110 - another thread sets it
                await asyncio.sleep(0.02)
            if fault in ("throttled", "denied"):
                status, body = (503, THROTTLED) if fault == "throttled" else (403, DENIED)
                head = f"HTTP/1.1 {status} No\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n"
                pipe.writers[0].write(head.encode() + body)
                self._rejected.add(pipe)
            elif fault == "unanswered":
                self._muted.add(pipe)
            elif fault is not None:
                raise ConnectionResetError
        return b"" if pipe in self._rejected else chunk

    def _fault_for(self, method, request):
        return self.fault if method in self.methods and self.only in request else None
