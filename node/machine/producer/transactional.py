"""Deprecated: use `quorumlog.node.machine.producer.kafka_transactions`."""

from quorumlog.node.machine.producer.kafka_transactions import *  # noqa: F403 - an alias of the whole module
