"""Builds gRPC credentials from a client's TLS settings."""

from __future__ import annotations

import grpc

from quorumlog.client.connection.tls import Tls, authorization_of
from quorumlog.proto.login.authorization import AUTHORIZATION


def credentials(tls: Tls) -> grpc.ChannelCredentials:
    """Return the credentials that open a channel. Raises UnknownOption if a file cannot be read."""
    authority, certificate, key = tls.contents()
    return grpc.ssl_channel_credentials(authority, key, certificate)


def login_metadata(tls: Tls | None) -> tuple[tuple[str, str], ...]:
    """Return the password or token as gRPC metadata, which is cheaper than gRPC's call credentials."""
    authorization = authorization_of(tls)
    return ((AUTHORIZATION, authorization),) if authorization else ()
