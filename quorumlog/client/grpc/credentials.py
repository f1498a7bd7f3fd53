"""From a client's TLS files to gRPC's credentials."""

from __future__ import annotations

import grpc

from quorumlog.client.connection.tls import Tls, authorization_of
from quorumlog.proto.login.authorization import AUTHORIZATION


def credentials(tls: Tls) -> grpc.ChannelCredentials:
    """Return the credentials that open a channel. Raises UnknownOption if a file cannot be read."""
    authority, certificate, key = tls.contents()
    return grpc.ssl_channel_credentials(authority, key, certificate)


def login_metadata(tls: Tls | None) -> tuple[tuple[str, str], ...]:
    """Return the metadata of each call of a user. gRPC's call credentials would start a thread for each."""
    authorization = authorization_of(tls)
    return ((AUTHORIZATION, authorization),) if authorization else ()
