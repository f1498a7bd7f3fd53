"""Lets a test end a listener inside a node: it writes `HOW PORT` to a file, and sends SIGUSR1.

shut-down   the kernel stops the socket from listening, as `ss --kill` does
closed      a bug closes its descriptor
crashed     the next gRPC call fails in the accept queue
"""

import contextlib
import os
import signal
import socket
from pathlib import Path


def descriptor_at(port):
    for name in os.listdir("/proc/self/fd"):
        with (
            contextlib.suppress(OSError),
            socket.fromfd(int(name), socket.AF_INET6, socket.SOCK_STREAM) as own,
        ):
            if own.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN) and own.getsockname()[1] == port:
                return int(name)
    raise LookupError(port)


def end_listener(_signal, _frame):
    order = Path(os.environ["LISTENER_ORDER"])
    how, port = order.read_text().split()
    if how == "crashed":
        from quorumlog.node.grpc import accepting

        accepting._Starter.count = None
    elif how == "closed":
        os.close(descriptor_at(int(port)))
    else:
        with socket.fromfd(descriptor_at(int(port)), socket.AF_INET6, socket.SOCK_STREAM) as own:
            own.shutdown(socket.SHUT_RDWR)
    order.unlink()


signal.signal(signal.SIGUSR1, end_listener)
