"""`quorumlog health`: checks a node's health. Containers run it often, so it imports little."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from quorumlog.command.shell.common_options import CONNECTION, OUTPUT
from quorumlog.command.shell.connection import Destination, destination_of
from quorumlog.command.shell.numbers import timeout
from quorumlog.command.shell.parser import Options, command
from quorumlog.command.terminal.output import print_info, print_result, print_stderr, print_structured
from quorumlog.proto.grpc_names import implied_ips, split_address, use_native_resolver

if TYPE_CHECKING:
    import grpc

    from quorumlog.client.connection.tls import Tls

_RECONNECT_MS = 200  # by default, gRPC waits up to two minutes between attempts
_PAUSE_S = 0.1  # between watches that a node ends at once


@command(
    "health",
    "",
    CONNECTION,
    OUTPUT,
    example=(
        "quorumlog health -s localhost:9650",
        "quorumlog health --service leader     succeeds only for the leader",
        "quorumlog health --wait 30 && ./start-the-application",
    ),
)
@click.option(
    "--service",
    default="",
    help='pass "leader" to succeed only if the node is the leader (default: check that it serves reads)',
)
@click.option(
    "--timeout",
    type=timeout(above_zero=True),
    default=3.0,
    metavar="SECONDS",
    help="timeout of the request (default: 3)",
)
@click.option(
    "--wait",
    type=timeout(above_zero=True),
    metavar="SECONDS",
    help="wait up to SECONDS for the node to become healthy",
)
def health(options: Options) -> int:
    """Check the health of the first node in --servers. Exit code 0: healthy; 1: not healthy.

    In JSON, a node that does not respond has the status UNREACHABLE and an `error`. A node of another
    cluster than the profile expects has the status WRONG_CLUSTER.
    """
    destination = destination_of(options)
    address, tls = destination.addresses[0], destination.tls
    if not implied_ips(split_address(address)[0]):
        use_native_resolver()
    if options.wait is not None:
        _await_serving(address, tls, options.service, options.wait)
    status, cause = _ask(address, tls, options.service, options.timeout)
    if not cause and destination.cluster is not None:
        import asyncio

        status, cause = asyncio.run(_check_cluster(destination, address, options.timeout)) or (status, "")
    value = {"address": address, "service": options.service, "status": status, "error": cause}
    if not print_structured(value, options.output):
        if cause:
            _print_cause(address, cause)
        else:
            print_result(f"{address}: {status.lower().replace('_', ' ')}")
    return 0 if status == "SERVING" else 1


def _ask(address: str, tls: Tls | None, service: str, timeout_s: float) -> tuple[str, str]:
    """Call the gRPC health check. Return the status, or UNREACHABLE, and the cause of any failure."""
    import grpc
    from grpc_health.v1 import health_pb2, health_pb2_grpc

    request = health_pb2.HealthCheckRequest(service=service)
    with _channel(address, tls) as channel:
        try:
            answer = health_pb2_grpc.HealthStub(channel).Check(
                request, timeout=timeout_s, metadata=_metadata(tls)
            )
        except grpc.RpcError as error:
            if error.code() is grpc.StatusCode.NOT_FOUND:
                return "SERVICE_UNKNOWN", f"the node's gRPC health check has no service {service!r}"

            from quorumlog.client.base.causes import cause_of

            return "UNREACHABLE", cause_of(error.details() or error.code().name)
    return health_pb2.HealthCheckResponse.ServingStatus.Name(answer.status), ""


async def _check_cluster(destination: Destination, address: str, timeout_s: float) -> tuple[str, str] | None:
    """Return a status and its cause if the node may be of another cluster. The health check cannot tell."""
    from quorumlog.client.base.errors import ConnectionFailed, QuorumlogError, Timeout, WrongCluster
    from quorumlog.client.connection.endpoints import Target
    from quorumlog.proto.service_pb2 import StatusRequest

    link = destination.link()
    try:
        await link.call(Target(address), StatusRequest(local=True), timeout_s)
    except WrongCluster as error:
        return "WRONG_CLUSTER", error.message
    except (ConnectionFailed, Timeout) as error:
        return "UNREACHABLE", f"cannot check the node's cluster: {error.message}"
    except QuorumlogError:
        pass  # a health check needs no permission, but this request does
    finally:
        await link.close()
    return None


def _await_serving(address: str, tls: Tls | None, service: str, timeout_s: float) -> None:
    """Wait until the node is healthy or the timeout expires, using a watch instead of polling."""
    import time

    import grpc
    from grpc_health.v1 import health_pb2, health_pb2_grpc

    deadline_s = time.monotonic() + timeout_s
    request = health_pb2.HealthCheckRequest(service=service)
    with _channel(address, tls) as channel:
        watch = health_pb2_grpc.HealthStub(channel).Watch
        while (left_s := deadline_s - time.monotonic()) > 0:
            try:
                for answer in watch(request, timeout=left_s, wait_for_ready=True, metadata=_metadata(tls)):
                    if answer.status == health_pb2.HealthCheckResponse.SERVING:
                        return
            except grpc.RpcError as error:
                if error.code() is not grpc.StatusCode.UNAVAILABLE:
                    return
            # The node has stopped, and may start again.
            time.sleep(min(_PAUSE_S, left_s))


def _channel(address: str, tls: Tls | None) -> grpc.Channel:
    import grpc

    more = [("grpc.enable_http_proxy", 0), ("grpc.max_reconnect_backoff_ms", _RECONNECT_MS)]
    more += [("grpc.initial_reconnect_backoff_ms", _RECONNECT_MS), ("grpc.min_reconnect_backoff_ms", 1_000)]
    if tls is None:
        return grpc.insecure_channel(address, options=more)

    from quorumlog.client.grpc.credentials import credentials

    return grpc.secure_channel(address, credentials(tls), options=more)


def _metadata(tls: Tls | None) -> tuple[tuple[str, str], ...]:
    if tls is None:
        return ()

    from quorumlog.client.grpc.credentials import login_metadata

    return login_metadata(tls)


def _print_cause(address: str, cause: str) -> None:
    from quorumlog.command.terminal.advice import advice_on

    print_stderr(f"{address}: {cause}")
    if advice := advice_on(cause):
        print_info(f"hint: {advice}")
