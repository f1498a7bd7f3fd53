"""Server reflection, with which tools such as grpcurl call the services and print the reasons of errors."""

from __future__ import annotations

import logging
from collections.abc import Iterable

import grpc
from google.protobuf import descriptor_pool
from google.protobuf.descriptor import FileDescriptor
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.runtime_version import VersionError

from quorumlog.node.grpc.health import SERVICE_NAME as HEALTH_NAME
from quorumlog.proto import error_details_pb2
from quorumlog.proto.methods import Method

logger = logging.getLogger(__name__)


def reflect(servers: Iterable[grpc.aio.Server]) -> None:
    """Describe the services and google.rpc.ErrorInfo on these servers, or warn that this is impossible."""
    try:
        from grpc_reflection.v1alpha import reflection  # imported late: it needs an extra
    except VersionError as error:
        logger.warning("gRPC reflection is off until you upgrade protobuf: %s", error)
        return
    services = {method.split("/")[1] for method in Method} | {HEALTH_NAME, reflection.SERVICE_NAME}
    # In the default pool, our ErrorInfo would conflict with that of googleapis-common-protos.
    pool = descriptor_pool.DescriptorPool()
    pool.Add(_error_info_file())
    added: set[str] = set()
    for name in services:
        _add_with_imports(pool, descriptor_pool.Default().FindServiceByName(name).file, added)
    for server in servers:
        reflection.enable_server_reflection(services, server, pool)


def _add_with_imports(pool: descriptor_pool.DescriptorPool, file: FileDescriptor, added: set[str]) -> None:
    if file.name in added:  # the pool would parse it again, to compare it
        return
    added.add(file.name)
    for imported in file.dependencies:
        _add_with_imports(pool, imported, added)
    pool.AddSerializedFile(file.serialized_pb)


def _error_info_file() -> FileDescriptorProto:
    """Return our copy of ErrorInfo under Google's name, which is the one that errors carry."""
    file = FileDescriptorProto(name="google/rpc/error_details.proto", package="google.rpc", syntax="proto3")
    message = file.message_type.add()
    error_details_pb2.ErrorInfo.DESCRIPTOR.CopyToProto(message)
    for field in message.field:
        if field.type_name:
            field.type_name = field.type_name.replace(error_details_pb2.DESCRIPTOR.package, file.package)
    return file
