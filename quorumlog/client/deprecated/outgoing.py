"""Deprecated: use `quorumlog.client.base.arguments` and `quorumlog.client.producer.outgoing`."""

from quorumlog.client.base.arguments import HeadersArgument
from quorumlog.client.producer.outgoing import ProducerRecord

__all__ = ["HeadersArgument", "ProducerRecord"]
