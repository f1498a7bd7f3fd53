"""The limit on open files, and the share of it that clients get."""

from __future__ import annotations

import contextlib
import logging
import resource
from dataclasses import replace
from typing import Final

from quorumlog.node.config.node_config import Config

logger = logging.getLogger(__name__)

# For the log's files, peers, the HTTP port and the interpreter. Each of these has a bound of its own.
_OTHER_DESCRIPTORS: Final = 1024


def fit_descriptor_limit(config: Config) -> Config:
    """Raise the limit as far as the system allows; return a configuration whose connections fit into it."""
    ports = 1 + (config.wire is not None) + (config.login is not None)  # each has `limits.connections`
    wanted = ports * config.limits.connections + _OTHER_DESCRIPTORS
    limit = _raise_limit(wanted)
    if limit == resource.RLIM_INFINITY:
        return config
    connections = max(1, (limit - min(_OTHER_DESCRIPTORS, limit // 2)) // ports)
    if connections >= config.limits.connections:
        return config
    logger.warning(
        "the limit on open files is %d, so each client port accepts %d connections instead of "
        "limits.connections (%d): raise the limit to %d",
        limit, connections, config.limits.connections, wanted,
    )  # fmt: skip
    return replace(config, limits=replace(config.limits, connections=connections))


def _raise_limit(wanted: int) -> int:
    """Return the new soft limit: the hard one, or else `wanted`, since macOS does not grant its hard one."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != resource.RLIM_INFINITY:
        for limit in (hard, max(soft, wanted)):
            with contextlib.suppress(ValueError, OSError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
                return limit
    return soft
