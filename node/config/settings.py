"""The table of settings: every key that a node knows, its default, its parser and its purpose.

One table serves the file, the environment, the flags, `--print-config` and the check of unknown keys.
`make generate` writes the tables of docs/reference/configuration.md from it.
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
    help: str  # one line, for --help and `cluster config get`
    details: str = ""  # further sentences in Markdown, only for the reference page
    is_secret: bool = False  # its value is never shown

    @property
    def variable(self) -> str:
        """The setting's environment variable: QUORUMLOG_SECTION__NAME."""
        return ENVIRONMENT_PREFIX + self.key.upper().replace(".", "__")

    @property
    def flag(self) -> str:
        """The setting's command line flag: --section-name."""
        return "--" + self.key.replace(".", "-").replace("_", "-")


_TABLE = (
    Setting(
        "cluster",
        parse_name,
        "quorumlog",
        "name of the cluster; nodes of other clusters are refused",
        details="So is the data of another cluster.",
    ),
    Setting(
        "node_id", parse_name, None, "this node's name, unique in the cluster", details="It must be set."
    ),
    Setting(
        "data",
        parse_text,
        None,
        "data directory",
        details="It must be set. The node creates it if it does not exist, and refuses the directory of "
        "another node or cluster.",
    ),
    Setting(
        "peers",
        parse_peers,
        None,
        "ids and peer addresses of all members, including this node",
        details="You can also give [DNS names](#members-by-name). Without it, the node runs alone. Use the "
        "same list on every node. A node that joins later lists the current members and itself. "
        "After bootstrap, the log holds the [membership](../operate/members.md#add-a-node).",
    ),
    Setting("client.listen", parse_address, "127.0.0.1:9650", "address of the gRPC port for clients"),
    Setting(
        "client.advertised",
        parse_address,
        None,
        "address that clients connect to (default: the listen address)",
        details="Other nodes use it too. It must be set if they cannot connect to `client.listen`.",
    ),
    Setting(
        "client.external",
        parse_address,
        None,
        "gRPC address for clients outside the cluster's network, such as a published port",
        details="A client that was not given an advertised address tries it, and uses it if this node "
        "responds there. Logins with a password or token cannot use it.",
    ),
    Setting(
        "client.external_listen",
        parse_address,
        None,
        "listen address behind client.external; its clients are told only external addresses (default: off)",
        details="This applies to the status and to leader hints, so no client tries an advertised address.",
    ),
    Setting("peer.listen", parse_address, "127.0.0.1:9651", "listen address for Raft traffic"),
    Setting(
        "peer.advertised",
        parse_address,
        None,
        "address that other nodes connect to (default: this node's entry in peers)",
        details="Set it only in a single-node cluster; otherwise it must equal this node's entry in `peers`.",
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
        details="Without [the fast wire](../internals/wire.md), clients use gRPC.",
    ),
    Setting(
        "wire.advertised",
        parse_address,
        None,
        "address that clients use for the fast wire (default: the listen address)",
    ),
    Setting(
        "wire.external",
        parse_address,
        None,
        "address of the fast wire for clients of client.external_listen",
        details="Without it, they use gRPC.",
    ),
    Setting(
        "wire.external_listen", parse_address, None, "listen address behind wire.external (default: off)"
    ),
    Setting(
        "http.advertised",
        parse_address,
        None,
        "address that browsers and tools use for the HTTP port",
        details="The status page links to it. The default is `http.listen`, with the host of "
        "`client.advertised` if that is not a reachable address.",
    ),
    Setting(
        "http.records",
        parse_switch,
        "false",
        "serve writes and reads of records under /v1",
        details="Beyond loopback and without TLS, the status page also needs it to show records.",
    ),
    Setting("http.origins", parse_origins, None, "origins of other sites whose pages may use /v1 (CORS)"),
    Setting(
        "http.hosts",
        parse_hosts,
        None,
        "further host names of the HTTP port, such as a proxy's",
        details="They are allowed in the `Host` header.",
    ),
    Setting(
        "kafka.listen",
        parse_addresses,
        None,
        "addresses of the ports for Kafka clients (default: off)",
        details="Separate them with commas. Port 0 is refused.",
    ),
    Setting(
        "kafka.advertised",
        parse_addresses,
        None,
        "addresses that Kafka clients connect to, one for each port (default: the listen addresses)",
        details="List them in the order of `kafka.listen`. A client is told every broker's address at the "
        "position that it connected to. It must be set if the node listens on all interfaces.",
    ),
    Setting(
        "kafka.rack",
        parse_text,
        None,
        "rack of this node, for Kafka consumers with client.rack",
        details="A consumer with the same `client.rack` can read from this node instead of the leader.",
    ),
    Setting(
        "kafka.validate_records",
        parse_switch,
        "true",
        "refuse Kafka batches with malformed records",
        details="See [the cost and the risk](kafka.md#records).",
    ),
    Setting(
        "kafka.max_transaction_timeout",
        parse_duration,
        "15m",
        "longest timeout of a Kafka transaction",
        details="It limits a producer's `transaction.timeout.ms`.",
    ),
    Setting(
        "kafka.group_session_timeout",
        parse_duration,
        "45s",
        "session timeout of Kafka consumers with group.protocol=consumer",
        details="The range is 1 s to 30 minutes. Set the same value on all nodes.",
    ),
    Setting(
        "kafka.sasl_plaintext",
        parse_switch,
        "false",
        "require SASL on the Kafka ports, and serve them without TLS",
        details="Beyond loopback, it also needs `insecure_plaintext`.",
    ),
    Setting(
        "kafka.auto_create_topics",
        parse_switch,
        "false",
        "create a missing topic when a Kafka client requests it",
        details="The client needs the permission to create it.",
    ),
    Setting(
        "kafka.default_partitions",
        parse_count,
        "1",
        "default partition count of topics created by Kafka clients",
        details="It applies to topics that are created automatically or without a count. The range is 1 to "
        "1000.",
    ),
    Setting(
        "raft.election_timeout_min",
        parse_duration,
        "400ms",
        "minimum election timeout",
        details="A node starts an election after this time without a leader, at the earliest. It must be at "
        "least two heartbeats.",
    ),
    Setting(
        "raft.election_timeout_max",
        parse_duration,
        "800ms",
        "maximum election timeout",
        details="Each node picks a random timeout between the minimum and this.",
    ),
    Setting("raft.heartbeat", parse_duration, "100ms", "time between heartbeats from an idle leader"),
    Setting(
        "log.segment_bytes",
        parse_size,
        "64MiB",
        "maximum size of a segment",
        details="The range is 64KiB to 2GiB.",
    ),
    Setting(
        "log.segment_entries",
        parse_count,
        "100000",
        "maximum entries in a segment",
        details="The range is 2 to 10000000.",
    ),
    Setting(
        "log.retention_bytes",
        parse_size,
        None,
        "delete the oldest records once the whole log exceeds this size (default: no limit)",
        details="The size includes segments, archive files, indexes and snapshots ([except after some "
        "upgrades](compatibility.md#the-size-limit)). The minimum is `log.segment_bytes`.",
    ),
    Setting(
        "log.retention_age",
        parse_duration,
        None,
        "delete records above this age, in topics without their own retention (default: no limit)",
        details="It spares compacted topics, and jobs that wait in a queue. The minimum is 1s.",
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
        details="These segments are retained even if all their records are deleted.",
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
        details="Fractions such as `12.5` are allowed. Without the [scrub](operations.md#data-verification), "
        "the node checks files only when it reads them.",
    ),
    Setting(
        "log.clean_mb_per_s",
        parse_rate,
        "32",
        "maximum compaction rate in MB/s; 0 disables compaction",
        details="The leader's value applies, and also paces archiving and uploads to tiered storage. With "
        "0, redacted records stay on disk.",
    ),
    Setting(
        "log.scrub_period",
        parse_duration,
        "24h",
        "minimum time between checksum scans of the log",
        details="It counts from the start of one scrub to the start of the next.",
    ),
    Setting(
        "tiering.grace_period",
        parse_duration,
        "7d",
        "how long released objects stay in the bucket, and how long a restarted cluster waits to adopt them",
        details="See [Tiered storage](../operate/tiered-storage.md).",
    ),
    Setting(
        "encryption.key_file",
        parse_text,
        None,
        "file with the keys that encrypt records on disk",
        details="The node reads it again every second.",
    ),
    Setting(
        "encryption.key_command",
        parse_text,
        None,
        "shell command that prints the encryption keys",
        details="Use it instead of a file. It must finish within 30 s.",
        is_secret=True,  # it may contain a token
    ),
    Setting(
        "limits.memory",
        parse_size,
        None,
        "memory from which buffers and caches are sized; by default, the cgroup's limit or the machine's",
        details="With nested cgroups, the lowest limit counts. Set it if the node shares that memory with "
        "other programs, or if only its pod or task has a limit under cgroup v2, which a container "
        "cannot see. See [Memory of a node](limits.md#memory-of-a-node).",
    ),
    Setting(
        "limits.record_bytes",
        parse_size,
        "1MiB",
        "maximum size of a record",
        details="Clients check each record. Nodes refuse an uncompressed batch that is larger than this "
        "limit times its number of records.",
    ),
    Setting(
        "limits.batch_bytes",
        parse_size,
        "8MiB",
        "maximum size of a batch body",
        details="It cannot exceed 8MiB.",
    ),
    Setting(
        "limits.concurrent_calls",
        parse_count,
        "4096",
        "maximum concurrent calls per listener, including streams",
        details="Beyond it, native calls get RESOURCE_EXHAUSTED, which the Python client retries as `Busy`, "
        "and Kafka requests wait.",
    ),
    Setting(
        "limits.connections",
        parse_count,
        "2048",
        "maximum client connections per port",
        details="It applies to each of the client, fast wire and login ports, and to the Kafka ports "
        "together. Further connections are closed. A connection uses about 15 KB of memory, or 70 "
        "KB with TLS. The node raises its limit of open files as far as the system allows. It "
        "reserves 1,024 descriptors, or half of that limit if less, for the log and the peers. If "
        "too few remain, it logs a warning and accepts fewer connections.",
    ),
    Setting(
        "limits.write_timeout",
        parse_duration,
        "30s",
        "disconnect a client that reads no response for this long",
        details="That happens only [if others need its memory](../internals/grpc.md#slow-readers).",
    ),
    Setting(
        "limits.produce_timeout",
        parse_duration,
        "10s",
        "server-side timeout of a write request",
        details="It applies to writes that have no deadline.",
    ),
    Setting("limits.shutdown_grace", parse_duration, "5s", "how long calls in flight may take after SIGTERM"),
    Setting(
        "tls.certificate",
        parse_text,
        None,
        "PEM file: this node's certificate, for all ports",
        details="Include its chain. It must [name the node and its hosts](security.md#certificates).",
    ),
    Setting("tls.key", parse_text, None, "PEM file: the certificate's private key"),
    Setting(
        "tls.authority",
        parse_text,
        None,
        "PEM file: the CA that signed the certificates of all nodes and clients",
    ),
    Setting(
        "insecure_plaintext",
        parse_switch,
        "false",
        "allow ports beyond loopback without TLS, which gives full access to anyone who can reach them",
        details="See [Plaintext and TLS](security.md#plaintext-and-tls).",
    ),
    Setting(
        "pin_feature_level",
        parse_switch,
        "false",
        "keep the feature level from rising by itself, so that a rollback stays possible",
        details="One member with this setting holds back the whole cluster. `quorumlog cluster upgrade` "
        "still [raises the level](../operate/upgrade.md#the-feature-level-rises).",
    ),
    Setting(
        "authorization.grants",
        parse_text,
        None,
        "TOML file with access control grants (needs tls)",
        details="See [Grants](security.md#grants).",
    ),
    Setting(
        "login.listen",
        parse_address,
        None,
        "listen address for clients that log in with a password or token (requires TLS)",
        details="It serves gRPC. Without it, every client needs a certificate.",
    ),
    Setting("login.advertised", parse_address, None, "advertised login port address (default: login.listen)"),
    Setting("logging.level", parse_text, "info", "debug, info, warning or error; logs go to stderr"),
    Setting("logging.format", parse_text, "text", "log format: text, or json for one object per line"),
    Setting(
        "logging.audit",
        parse_text,
        None,
        "audit log file for denied and administrative calls, as JSON lines",
        details="See [Audit](security.md#audit).",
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
