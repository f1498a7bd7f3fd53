"""The preStop hook of a node's pod: it keeps the node running while another member is down.

Before Kubernetes 1.37, a rolling update deletes a pod even if one with a lower ordinal is down.
A deletion cannot be undone, but the node gets SIGTERM only when this hook has ended.

The hook does not wait if there is nothing to protect: the node itself is not ready, or the
Services were deleted. It is part of the pod's specification, so that it works with any image.
"""

import http.client
import json
import os
import socket
import ssl
import subprocess
import threading
import time
from contextlib import suppress
from pathlib import Path

HTTP_PORT = 9652
HOOK_PORT = 9659  # while it is open, the other pods know that this one is terminating
READY_PATH = "/readyz?exclude=disk_space"  # as in the readiness probe
REQUEST_S = 3
COMMAND_S = 20
UNREADY_S = 20  # longer than an election, during which no node is ready
DRAIN_S = 5  # for the Services to drop this pod, and for clients to find a new leader
SHUTDOWN_S = 55  # from SIGTERM to SIGKILL
OVERRIDE = Path("/tmp/stop")  # an operator creates it to end the wait
NODE = os.environ["QUORUMLOG_NODE_ID"]


def main() -> None:
    listener = socket.create_server(("", HOOK_PORT), reuse_port=True)  # a restarted kubelet repeats the hook
    threading.Thread(target=accept_forever, args=(listener,), daemon=True).start()
    wait_for_other_members()
    if run("health", "--service", "leader") is not None:
        print(run("cluster", "transfer") or "leadership was not transferred")
    time.sleep(DRAIN_S)
    # The grace period is too long to end a frozen node. This process ends with the container.
    subprocess.Popen(
        ["sh", "-c", f"sleep {SHUTDOWN_S}; kill -KILL {node_pid()}"],
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        pass_fds=[listener.fileno()],
        start_new_session=True,
    )


def wait_for_other_members() -> None:
    logged = ""
    ready_at = time.monotonic()
    while time.monotonic() - ready_at < UNREADY_S and not OVERRIDE.exists() and not is_uninstalled():
        reason = reason_to_wait(member_hosts())
        if not reason:
            return
        if reason != logged:
            log(f"preStop: {NODE} keeps running, because {reason}")
            logged = reason
        time.sleep(1)
        if is_ready("localhost"):
            ready_at = time.monotonic()


def reason_to_wait(hosts: dict[str, str]) -> str:
    if not hosts:
        return "`quorumlog cluster members` fails in this pod"
    if NODE not in hosts:
        return ""
    if len(hosts) == 2:  # as during the replacement of a node, which begins with its removal
        return "the cluster has only two members, and a majority needs both"
    others = sorted(hosts.keys() - {NODE})
    # In this order, a pod that stops between the two checks is seen by the second.
    terminating = [node for node in others if is_terminating(hosts[node])]
    for node in others:
        if not is_ready(hosts[node]):
            return f"{node} is not ready"
    # A rollback deletes the last pod while a lower one may be stopping, so the lower one goes first.
    # If all are terminating, as after scaling to zero, none may come back to wait for.
    if terminating and terminating != others and terminating[0] < NODE:
        return f"{terminating[0]} stops first"
    return ""


def member_hosts() -> dict[str, str]:
    members = json.loads(run("cluster", "members", "-o", "json") or "[]")
    return {each["node_id"]: each["peer_address"].rpartition(":")[0] for each in members}


def is_ready(host: str) -> bool:
    connection = http.client.HTTPConnection(host, HTTP_PORT, timeout=REQUEST_S)
    if "QUORUMLOG_TLS__CERTIFICATE" in os.environ:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE  # like the kubelet's probes
        connection = http.client.HTTPSConnection(host, HTTP_PORT, timeout=REQUEST_S, context=tls)
    try:
        connection.request("GET", READY_PATH)
        return connection.getresponse().status == 200
    except (OSError, http.client.HTTPException):
        return False
    finally:
        connection.close()


def is_terminating(host: str) -> bool:
    try:
        socket.create_connection((host, HOOK_PORT), REQUEST_S).close()
    except OSError:
        return False
    return True


def is_uninstalled() -> bool:
    """Whether the DNS denies that the headless Service exists. An outage of the DNS does not count."""
    if service := socket.getfqdn().partition(".")[2]:
        try:
            socket.getaddrinfo(f"{service}.", None)
        except socket.gaierror as error:
            return error.errno == socket.EAI_NONAME
    return False


def run(*words: str) -> str | None:
    """Return the output of the CLI, or None if it fails."""
    try:
        return subprocess.check_output(["quorumlog", *words], text=True, timeout=COMMAND_S)
    except (OSError, subprocess.SubprocessError):
        return None


def node_pid() -> int:
    """Return the oldest process that the runtime has started in this container."""
    container = Path("/proc/self/ns/mnt").readlink()
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has ended, or belongs to another user
            fields = (process / "stat").read_text().rpartition(")")[2].split()
            parent, started = int(fields[1]), int(fields[19])
            if parent == 0 and (process / "ns" / "mnt").readlink() == container:
                found.append((started, int(process.name)))
    return min(found)[1]


def accept_forever(listener: socket.socket) -> None:
    while True:
        with suppress(OSError):
            listener.accept()[0].close()


def log(line: str) -> None:
    """Write to the node's log, because Kubernetes discards the output of a hook."""
    with suppress(OSError), Path(f"/proc/{node_pid()}/fd/2").open("a") as stream:
        print(line, file=stream)


if __name__ == "__main__":
    main()
