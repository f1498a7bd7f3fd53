"""An S3-compatible store on loopback, SeaweedFS, behind a relay that delays requests or refuses them."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from unittest.mock import patch

from bench.load.workers import Workers, workers
from bench.run import Run
from bench.sides import Ours
from quorumlog.client.base.errors import InvalidRequest
from quorumlog.local.addresses import free_ports

_BUCKET: Final = "bench"
_SERVERS: Final = ("s3", "master", "volume", "filer")
_START_S: Final = 90.0


@dataclass(frozen=True)
class Store:
    """A running store. This process and its children reach it through the relay."""

    pids: dict[str, int]
    relay: Workers

    url = f"s3://{_BUCKET}/log"

    async def attach(self, run: Run, ours: Ours) -> None:
        """Make this the cluster's bucket. On a busy machine, the leader's probe can time out at first."""
        async with asyncio.timeout(_START_S):
            while True:
                try:
                    await ours.client.set_setting("tiering.bucket", self.url)
                    return
                except InvalidRequest as error:
                    run.say(f"  {error}")
                    await asyncio.sleep(1)

    async def shape(self, *, delay_s: float = 0.0, is_down: bool = False) -> int:
        """Set how the relay treats requests from now on. Return how many it has refused so far."""
        return int((await self.relay.all({"delay_s": delay_s, "is_down": is_down}))[0]["refused"])


def has_store(run: Run) -> bool:
    """Return whether SeaweedFS is installed. Say so if not."""
    if shutil.which("weed") is None:
        run.say("  left out: `weed` is not on the PATH; install seaweedfs from conda-forge")
        return False
    return True


@asynccontextmanager
async def object_store(run: Run) -> AsyncIterator[Store]:
    """Start the store with an empty bucket; stop it and delete its data at the end."""
    port, *ports = free_ports(1 + 2 * len(_SERVERS))
    with run.new_directory() as directory, _seaweed(directory.absolute(), ports) as pid, _environment(port):
        async with workers(1, {"port": port, "target": ports[0]}, "store_relay") as relay:
            relay_pid = (await relay.all({"delay_s": 0, "is_down": False}))[0]["pid"]
            await _create_bucket()
            yield Store({"store": pid, "relay": relay_pid}, relay)


@contextmanager
def _seaweed(directory: Path, ports: list[int]) -> Iterator[int]:
    directory.mkdir()
    account = {"name": "a", "credentials": [{"accessKey": "key", "secretKey": "secret"}]}
    (directory / "s3.json").write_text(json.dumps({"identities": [account | {"actions": ["Admin"]}]}))
    names = [f"{server}.{kind}" for kind in ("port", "port.grpc") for server in _SERVERS]
    command = ["weed", "server", f"-dir={directory}", "-s3", f"-s3.config={directory / 's3.json'}"]
    command += [f"-{name}={port}" for name, port in zip(names, ports, strict=True)]
    command += ["-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.volumeSizeLimitMB=1000", "-volume.max=500"]
    command += ["-master.telemetry=false", "-s3.port.iceberg=0", "-master.peers=none"]
    command += [f"-{name}.localSocket={directory / name}.sock" for name in ("filer", "s3")]
    with (directory / "log").open("wb") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log)
    try:
        yield process.pid
    finally:
        process.kill()  # a graceful stop takes most of a minute
        process.wait()
        for port in ports:
            for path in Path("/tmp").glob(f"seaweedfs-*-{port}.sock"):
                path.unlink()


@contextmanager
def _environment(port: int) -> Iterator[None]:
    """Make this process and its children use the store on `port`, and no other."""
    others = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    own = {
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_ACCESS_KEY_ID": "key",
        "AWS_SECRET_ACCESS_KEY": "secret",
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_ENDPOINT_URL": f"http://127.0.0.1:{port}",
        "no_proxy": "127.0.0.1",
    }
    with patch.dict(os.environ, others | own, clear=True):
        yield


async def _create_bucket() -> None:
    """Wait for the store. Its first writes allocate volumes, which can take 15 s."""
    from boto3.session import Session
    from botocore.config import Config
    from botocore.exceptions import BotoCoreError, ClientError

    client = Session().client("s3", config=Config(retries={"total_max_attempts": 1}))
    async with asyncio.timeout(_START_S):
        while True:
            try:
                await asyncio.to_thread(client.create_bucket, Bucket=_BUCKET)
                break
            except (BotoCoreError, ClientError):
                await asyncio.sleep(0.2)
        for _ in range(3):
            await asyncio.to_thread(client.put_object, Bucket=_BUCKET, Key="first", Body=bytes(1 << 20))
