"""The table of settings: every key that a node knows, its default, its parser and its purpose.

One table serves the file, the environment, the flags, `--print-config` and the check of unknown keys;
docs/configuration.md lists the same keys, which a test compares.
"""

from __future__ import annotations

import difflib
from collections.abc import Callable
from dataclasses import dataclass

from quorumlog.node.config.parse import (
    parse_address,
    parse_addresses,
    parse_count,
    parse_duration,
    parse_hosts,
    parse_name,
    parse_origins,
    parse_peers,
    parse_rate,
    parse_size,
    parse_switch,
    parse_text,
)

ENVIRONMENT_PREFIX = "QUORUMLOG_"


@dataclass(frozen=True, slots=True)
class Setting:
    """One setting. `default` is text as a user would write it, or None if there is no default."""

    key: str  # "section.name", or a plain name at the top of the file
    parse: Callable[[object], object]
    default: str | None
    help: str

    @property
    def variable(self) -> str:
        """The setting's environment variable: QUORUMLOG_SECTION__NAME."""
        return ENVIRONMENT_PREFIX + self.key.upper().replace(".", "__")

    @property
    def flag(self) -> str:
        """The setting's command line flag: --section-name."""
        return "--" + self.key.replace(".", "-").replace("_", "-")


_TABLE = (
    Setting("cluster", parse_name, "quorumlog", "name of the cluster; nodes of other clusters are refused"),
    Setting("node_id", parse_name, None, "this node's name, unique in the cluster"),
    Setting("data", parse_text, None, "data directory"),
    Setting("peers", parse_peers, None, "ids and peer addresses of all members, including this node"),
    Setting("client.listen", parse_address, "127.0.0.1:9650", "address of the gRPC port for clients"),
    Setting(
        "client.advertised",
        parse_address,
        None,
        "address that clients connect to (default: the listen address)",
    ),
    Setting(
        "client.external",
        parse_address,
        None,
        "gRPC address for clients outside the cluster's network, such as a published port",
    ),
    Setting(
        "client.external_listen",
        parse_address,
        None,
        "listen address behind client.external; its clients are told only external addresses (default: off)",
    ),
    Setting("peer.listen", parse_address, "127.0.0.1:9651", "listen address for Raft traffic"),
    Setting(
        "peer.advertised",
        parse_address,
        None,
        "address that other nodes connect to (default: this node's entry in peers)",
    ),
    Setting(
        "http.listen",
        parse_address,
        None,
        "address of the HTTP port for probes, metrics and the status page (default: off)",
    ),
    Setting(
        "wire.listen",
        parse_address,
        None,
        "address of the fast wire, a client protocol with less overhead than gRPC (default: off)",
    ),
    Setting(
        "wire.advertised",
        parse_address,
        None,
        "address that clients use for the fast wire (default: the listen address)",
    ),
    Setting(
        "wire.external", parse_address, None, "address of the fast wire for clients of client.external_listen"
    ),
    Setting(
        "wire.external_listen", parse_address, None, "listen address behind wire.external (default: off)"
    ),
    Setting("http.advertised", parse_address, None, "address that browsers and tools use for the HTTP port"),
    Setting("http.records", parse_switch, "false", "serve writes and reads of records under /v1"),
    Setting("http.origins", parse_origins, None, "origins of other sites whose pages may use /v1 (CORS)"),
    Setting("http.hosts", parse_hosts, None, "further host names of the HTTP port, such as a proxy's"),
    Setting("kafka.listen", parse_addresses, None, "addresses of the ports for Kafka clients (default: off)"),
    Setting(
        "kafka.advertised",
        parse_addresses,
        None,
        "addresses that Kafka clients connect to, one for each port (default: the listen addresses)",
    ),
    Setting("kafka.rack", parse_text, None, "rack of this node, for Kafka consumers with client.rack"),
    Setting("kafka.validate_records", parse_switch, "true", "refuse Kafka batches with malformed records"),
    Setting("kafka.max_transaction_timeout", parse_duration, "15m", "longest timeout of a Kafka transaction"),
    Setting(
        "kafka.group_session_timeout",
        parse_duration,
        "45s",
        "session timeout of Kafka consumers with group.protocol=consumer",
    ),
    Setting(
        "kafka.sasl_plaintext",
        parse_switch,
        "false",
        "require SASL on the Kafka ports, and serve them without TLS",
    ),
    Setting(
        "kafka.auto_create_topics",
        parse_switch,
        "false",
        "create a missing topic when a Kafka client requests it",
    ),
    Setting(
        "kafka.default_partitions",
        parse_count,
        "1",
        "default partition count of topics created by Kafka clients",
    ),
    Setting("raft.election_timeout_min", parse_duration, "400ms", "minimum election timeout"),
    Setting("raft.election_timeout_max", parse_duration, "800ms", "maximum election timeout"),
    Setting("raft.heartbeat", parse_duration, "100ms", "time between heartbeats from an idle leader"),
    Setting("log.segment_bytes", parse_size, "64MiB", "maximum size of a segment"),
    Setting("log.segment_entries", parse_count, "100000", "maximum entries in a segment"),
    Setting(
        "log.retention_bytes",
        parse_size,
        None,
        "delete the oldest records once the whole log exceeds this size (default: no limit)",
    ),
    Setting(
        "log.retention_age", parse_duration, None, "retain records at least this long (default: forever)"
    ),
    Setting(
        "log.reclaim_within",
        parse_duration,
        "24h",
        "deadline for removing a deleted topic's bytes from the disk",
    ),
    Setting(
        "log.replay_bytes",
        parse_size,
        "1GiB",
        "bytes of recent log to keep, so that a lagging node can catch up without a snapshot",
    ),
    Setting(
        "log.clean_undo",
        parse_duration,
        "1h",
        "how long a compaction can be undone; its deleted records stay on disk until then",
    ),
    Setting(
        "log.scrub_mb_per_s",
        parse_rate,
        None,
        "rate of background checksum verification in MB/s; 0 disables it (default: 4 to 32, by data size)",
    ),
    Setting("log.clean_mb_per_s", parse_rate, "32", "maximum compaction rate in MB/s; 0 disables compaction"),
    Setting("log.scrub_period", parse_duration, "24h", "minimum time between checksum scans of the log"),
    Setting(
        "tiering.grace_period",
        parse_duration,
        "7d",
        "how long released objects stay in the bucket, and how long a restarted cluster waits to adopt them",
    ),
    Setting("encryption.key_file", parse_text, None, "file with the keys that encrypt records on disk"),
    Setting("encryption.key_command", parse_text, None, "shell command that prints the encryption keys"),
    Setting(
        "limits.memory",
        parse_size,
        None,
        "memory from which buffers and caches are sized; by default, the cgroup's limit or the machine's",
    ),
    Setting("limits.record_bytes", parse_size, "1MiB", "maximum size of a record"),
    Setting("limits.batch_bytes", parse_size, "8MiB", "maximum size of a batch body"),
    Setting(
        "limits.concurrent_calls",
        parse_count,
        "4096",
        "maximum concurrent calls per listener, including streams",
    ),
    Setting("limits.connections", parse_count, "2048", "maximum client connections per port"),
    Setting(
        "limits.write_timeout",
        parse_duration,
        "30s",
        "disconnect a client that reads no response for this long",
    ),
    Setting("limits.produce_timeout", parse_duration, "10s", "server-side timeout of a write request"),
    Setting("limits.shutdown_grace", parse_duration, "5s", "how long calls in flight may take after SIGTERM"),
    Setting("tls.certificate", parse_text, None, "PEM file: this node's certificate, for all ports"),
    Setting("tls.key", parse_text, None, "PEM file: the certificate's private key"),
    Setting(
        "tls.authority",
        parse_text,
        None,
        "PEM file: the CA that signed the certificates of all nodes and clients",
    ),
    Setting("authorization.grants", parse_text, None, "TOML file with access control grants (needs tls)"),
    Setting(
        "login.listen",
        parse_address,
        None,
        "listen address for clients that log in with a password or token (requires TLS)",
    ),
    Setting("login.advertised", parse_address, None, "advertised login port address (default: login.listen)"),
    Setting("logging.level", parse_text, "info", "debug, info, warning or error; logs go to stderr"),
    Setting("logging.format", parse_text, "text", "log format: text, or json for one object per line"),
    Setting(
        "logging.audit", parse_text, None, "audit log file for denied and administrative calls, as JSON lines"
    ),
    Setting(
        "logging.audit_topic_bytes",
        parse_size,
        None,
        "retention size of the topic _audit; if set, audit events are also written there (needs tls)",
    ),
)

SETTINGS = {setting.key: setting for setting in _TABLE}


def suggestion(key: str, choices: list[str] | None = None) -> str:
    """Return "; did you mean X?" if `key` is a close misspelling of a valid key, or else an empty string."""
    valid = choices if choices is not None else list(SETTINGS)
    by_name = [each for each in valid if each.rpartition(".")[2] == key]  # the section was omitted
    found = by_name or difflib.get_close_matches(key, valid, n=1, cutoff=0.85)
    return f"; did you mean {found[0]}?" if found else ""
