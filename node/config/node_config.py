"""Builds a node's validated, frozen configuration from its file, environment and flags.

A flag overrides the environment, which overrides the file, which overrides the default. An unknown or invalid
setting is a ConfigError that names its source, the key, the expected value and the one found; nothing is
guessed and nothing is ignored.
"""

from __future__ import annotations

import argparse
import difflib
import hashlib
import json
import logging
import os
import stat
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar, cast, get_args

from quorumlog.node.config.exposure import INSECURE, refused_port
from quorumlog.node.config.key_source import KeyCommand, KeyFile, KeySource
from quorumlog.node.config.memory_sizes import MemorySizes
from quorumlog.node.config.parse import Address, BadValue, PeerNames
from quorumlog.node.config.resources import AMPLE, Resources, detect_resources
from quorumlog.node.config.retention_limits import RetentionLimits
from quorumlog.node.config.settings import ENVIRONMENT_PREFIX, SETTINGS, Setting, suggestion
from quorumlog.node.logs.output import Format
from quorumlog.node.machine.topics import MAX_PARTITIONS_PER_TOPIC
from quorumlog.proto.extras import MissingExtra, require
from quorumlog.proto.permissions import how_to_allow_reading
from quorumlog.proto.protocol import BATCH_BYTES_MAX
from quorumlog.proto.text import BadText, read_path, toml_of, toml_setting

CLUSTER_ID_BYTES = 16

# A follower that misses one heartbeat must not campaign: two must fit into the shortest timeout.
_HEARTBEATS_PER_TIMEOUT = 2
# Smaller segments would hold an entry or two, and cost four files each.
_SEGMENT_BYTES_MIN = 64 * 1024
_SEGMENT_BYTES_MAX = 2**31  # positions in a segment are u32; the last entry may reach beyond the limit
_RETENTION_AGE_S_MIN = 1.0  # it is checked once a second
_LEVELS = {"debug": logging.DEBUG, "info": logging.INFO, "warning": logging.WARNING, "error": logging.ERROR}

# The names of the file's sections in --help.
_SECTIONS = {
    "": "node and cluster",
    "client": "clients",
    "peer": "peers",
    "http": "the HTTP port",
    "wire": "clients",
    "kafka": "Kafka clients",
    "log": "the log",
    "encryption": "the log",
    "tiering": "the log",
    "raft": "elections",
    "limits": "limits",
    "tls": "TLS and permissions",
    "authorization": "TLS and permissions",
    "login": "TLS and permissions",
    "logging": "logging",
}

_Value = TypeVar("_Value")

# NAME=VALUE pairs from the compose file, which has no way to warn. Older images ignore this variable.
IGNORED_VARIABLE = f"{ENVIRONMENT_PREFIX}IGNORED"


class ConfigError(ValueError):
    """An invalid setting, with its `source` (file, variable or flag), its `key` and the problem."""

    def __init__(self, source: str, key: str, problem: str) -> None:
        super().__init__(f"{source}: {key}: {problem}" if key else f"{source}: {problem}")
        self.source = source
        self.key = key


def unreadable(key: str, file: Path | str) -> ConfigError:
    """Return the error for a setting whose file this process has no permission to read."""
    return ConfigError("configuration", key, f"{file}: permission denied; {how_to_allow_reading(file)}")


@dataclass(frozen=True, slots=True)
class Endpoint:
    """The address that a service listens on, and its advertised address."""

    listen: Address
    advertised: Address


@dataclass(frozen=True, slots=True)
class HttpAccess:
    """What the HTTP port serves beside the status, and to which sites."""

    records: bool = False
    origins: frozenset[str] = frozenset()
    hosts: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class KafkaConfig:
    """The settings of the Kafka listener, which may have one port for each client network."""

    endpoints: tuple[Endpoint, ...]
    rack: str
    auto_create_topics: bool
    default_partitions: int
    validate_records: bool = True
    max_transaction_timeout_s: float = 900.0
    group_session_timeout_s: float = 45.0
    sasl_plaintext: bool = False

    @property
    def advertised(self) -> list[str]:
        """The addresses that are advertised to clients."""
        return [str(each.advertised) for each in self.endpoints]


@dataclass(frozen=True, slots=True)
class RaftConfig:
    """Raft timings, in seconds."""

    election_timeout_s_min: float
    election_timeout_s_max: float
    heartbeat_s: float


@dataclass(frozen=True, slots=True)
class LogConfig:
    """When a leader rolls a new segment and deletes old ones, and how segments are checked."""

    segment_bytes: int
    segment_entries: int
    retention: RetentionLimits
    scrub_bytes_per_s: int | None  # 0: never; None: derived from the size and the period
    scrub_period_s: float
    clean_bytes_per_s: int  # 0: this node compacts nothing
    is_clean_rate_default: bool = False  # the default does not limit uploads that have fallen behind


@dataclass(frozen=True, slots=True)
class Limits:
    """Bounds on the requests of clients."""

    record_bytes: int
    batch_bytes: int
    concurrent_calls: int
    connections: int
    write_timeout_s: float
    produce_timeout_s: float
    shutdown_grace_s: float
    resources: Resources = AMPLE

    @property
    def sizes(self) -> MemorySizes:
        """The sizes of the node's budgets and caches."""
        return MemorySizes.of(self.resources.memory_bytes)


@dataclass(frozen=True, slots=True)
class TlsConfig:
    """PEM files for TLS on all ports."""

    certificate: Path
    key: Path
    authority: Path


@dataclass(frozen=True, slots=True)
class ShownSetting:
    """A setting's raw text and its source, for display. An unset one has no source."""

    key: str
    value: str
    source: str
    help: str


@dataclass(frozen=True, slots=True)
class Config:
    """The whole configuration of a node."""

    cluster: str
    node_id: str
    data: Path
    members: Mapping[str, Address]  # the initial members: node id -> peer address
    client: Endpoint
    peer: Endpoint
    http: Endpoint | None  # None: nothing is served over HTTP
    wire: Endpoint | None  # None: clients have only gRPC
    raft: RaftConfig
    log: LogConfig
    keys: KeySource | None
    limits: Limits
    tls: TlsConfig | None
    grants: Path | None
    logging_level: int
    logging_format: Format
    audit_file: Path | None
    audit_topic_bytes: int | None  # None: there is no audit topic
    login: Endpoint | None  # None: every client needs a certificate
    kafka: KafkaConfig | None = None  # None: Kafka clients are not served
    external: Address | None = None  # the client port's address from outside the cluster's network
    external_client: Endpoint | None = None  # the port for that address, if it has its own
    external_wire: Endpoint | None = None
    http_access: HttpAccess = HttpAccess()
    insecure_plaintext: bool = False  # see exposure.py
    pin_feature_level: bool = False
    # The settings as they were written, for display.
    settings: tuple[ShownSetting, ...] = field(default=(), compare=False)

    @property
    def cluster_id(self) -> bytes:
        """The 16-byte id, derived from the cluster's name, that files and handshakes carry."""
        return hashlib.blake2b(self.cluster.encode(), digest_size=CLUSTER_ID_BYTES).digest()


@dataclass(frozen=True, slots=True)
class RawSetting:
    """A setting's unparsed value, and the file, environment variable or flag that it came from."""

    value: object
    source: str


def add_flags(parser: argparse.ArgumentParser) -> None:
    """Add --config, --set, --print-config and a flag for every setting."""
    parser.add_argument("--config", metavar="FILE", help="TOML file")
    parser.add_argument(
        "--set",
        metavar="KEY=VALUE",
        action="append",
        default=[],
        help="set any setting by its key; may be repeated",
    )
    parser.add_argument("--print-config", action="store_true", help="print the effective settings and exit")
    groups = {title: parser.add_argument_group(title) for title in _SECTIONS.values()}
    for setting in SETTINGS.values():
        default = f" (default: {setting.default})" if setting.default else ""
        group = groups[_SECTIONS["tls" if setting.key == INSECURE else setting.key.rpartition(".")[0]]]
        group.add_argument(setting.flag, dest=setting.key, metavar="VALUE", help=setting.help + default)


def gather(arguments: argparse.Namespace, environment: Mapping[str, str]) -> dict[str, RawSetting]:
    """Merge the settings of file, environment and flags by precedence. Raises ConfigError."""
    given: dict[str, RawSetting] = {}
    if arguments.config is not None:
        given.update(_from_file(Path(arguments.config)))
    given.update(_from_environment(environment))
    given.update(_from_flags(arguments))
    return given


def ignored_variables(environment: Mapping[str, str]) -> list[str]:
    """Return the variables that the user has set, but that the compose file does not pass to its nodes."""
    pairs = (each.partition("=") for each in environment.get(IGNORED_VARIABLE, "").split())
    return [name for name, _, value in pairs if value and name.startswith(ENVIRONMENT_PREFIX)]


def known(values: Mapping[str, object], source: str) -> dict[str, RawSetting]:
    """Check that all keys from `source` are known settings, and return the values. Raises ConfigError."""
    return {_known(key, source).key: RawSetting(value, source) for key, value in values.items()}


def build(given: Mapping[str, RawSetting]) -> Config:
    """Parse and check every setting. Raises ConfigError for the first invalid one."""
    return _Builder(given).build()


def check_locale(given: Mapping[str, RawSetting]) -> None:
    """Raise ConfigError for a file name or command that this locale cannot pass to the operating system."""
    for key, entry in given.items():
        if key.startswith(("data", "encryption.", "tls.", "authorization.", "logging.audit")):
            try:
                os.fsencode(str(entry.value))
            except UnicodeEncodeError:
                raise ConfigError(
                    entry.source, key, "this locale cannot encode it: set LC_ALL=C.UTF-8"
                ) from None


def effective(given: Mapping[str, RawSetting]) -> str:
    """Return every setting as TOML, with its source, for --print-config."""
    lines = []
    for setting in SETTINGS.values():
        entry = _visible_entry(given, setting)
        if entry is None:
            lines.append(f"# {setting.key} is not set")
        else:
            lines.append(f"{toml_setting(setting.key, entry.value)}  # {entry.source}")
    return "\n".join(lines)


def _from_file(path: Path) -> dict[str, RawSetting]:
    try:
        document = toml_of(read_path(path))
    except OSError as error:
        raise ConfigError(str(path), "", f"cannot be read: {error.strerror}") from error
    except BadText as error:
        raise ConfigError(str(path), "", f"not a TOML file: {error}") from error
    given = {}
    for key, value in _flatten(document):
        given[_known(key, str(path)).key] = RawSetting(value, str(path))
    return given


def _flatten(table: Mapping[str, object], prefix: str = "") -> Iterator[tuple[str, object]]:
    """Yield the dotted keys and their values. An empty table is a value, unless it is a known section."""
    for name, value in table.items():
        key = prefix + name
        if isinstance(value, dict) and (value or any(each.startswith(key + ".") for each in SETTINGS)):
            yield from _flatten(value, key + ".")
        else:
            yield key, value


def _from_environment(environment: Mapping[str, str]) -> dict[str, RawSetting]:
    by_variable = {setting.variable: setting for setting in SETTINGS.values()}
    given = {}
    for name, value in environment.items():
        if not name.startswith(ENVIRONMENT_PREFIX):
            continue
        setting = by_variable.get(name)
        if setting is not None:
            given[setting.key] = RawSetting(value, name)
        elif _is_meant_for_a_node(name):
            hint = suggestion(name, list(by_variable))
            raise ConfigError("environment", name, f"unknown variable{hint}")
    return given


def _is_meant_for_a_node(variable: str) -> bool:
    """Return whether an unknown QUORUMLOG_ variable is a misspelt setting of the node.

    That is assumed if it has the form SECTION__NAME, or resembles the name of a top-level setting.
    """
    plain = [key.upper() for key in SETTINGS if "." not in key]
    name = variable.removeprefix(ENVIRONMENT_PREFIX)
    return "__" in name or bool(difflib.get_close_matches(name, plain, n=1, cutoff=0.8))


def _from_flags(arguments: argparse.Namespace) -> dict[str, RawSetting]:
    given = {}
    for item in arguments.set:
        key, equals, value = item.partition("=")
        if not equals:
            raise ConfigError("--set", item, "expected KEY=VALUE")
        given[_known(key.strip(), "--set").key] = RawSetting(value, "--set")
    for setting in SETTINGS.values():
        value = getattr(arguments, setting.key)
        if value is not None:
            given[setting.key] = RawSetting(value, setting.flag)
    return given


def _known(key: str, source: str) -> Setting:
    setting = SETTINGS.get(key)
    if setting is None:
        raise ConfigError(source, key, f"unknown key{suggestion(key)}")
    return setting


def _entry(given: Mapping[str, RawSetting], setting: Setting) -> RawSetting | None:
    entry = given.get(setting.key)
    if entry is None and setting.default is not None:
        return RawSetting(setting.default, "default")
    return entry


def _visible_entry(given: Mapping[str, RawSetting], setting: Setting) -> RawSetting | None:
    """Return a setting as any output or error may show it."""
    entry = _entry(given, setting)
    return RawSetting("(hidden)", entry.source) if entry is not None and setting.is_secret else entry


def _shown(given: Mapping[str, RawSetting], setting: Setting) -> ShownSetting:
    entry = _visible_entry(given, setting)
    if entry is None:
        return ShownSetting(setting.key, "", "", setting.help)
    text = entry.value if isinstance(entry.value, str) else json.dumps(entry.value, ensure_ascii=False)
    return ShownSetting(setting.key, text, entry.source, setting.help)


class _Builder:
    """Parses one setting after the other and checks those that depend on each other."""

    def __init__(self, given: Mapping[str, RawSetting]) -> None:
        self._given = given

    def build(self) -> Config:
        node_id = self._required("node_id", str)
        peer_listen = self._required("peer.listen", Address)
        members, peer_advertised = self._members(node_id, peer_listen)
        client_listen = self._required("client.listen", Address)
        client = Endpoint(client_listen, self._advertised("client", client_listen))
        config = Config(
            cluster=self._required("cluster", str),
            node_id=node_id,
            data=Path(self._required("data", str)),
            members=members,
            client=client,
            peer=Endpoint(peer_listen, peer_advertised),
            http=self._beside("http", client.advertised),
            wire=self._beside("wire", client.advertised),
            raft=self._raft(),
            log=self._log(),
            keys=self._keys(),
            limits=self._limits(),
            tls=self._tls(),
            grants=self._grants(),
            logging_level=self._level(),
            logging_format=self._format(),
            audit_file=Path(audit) if (audit := self._optional("logging.audit", str)) else None,
            audit_topic_bytes=self._audit_topic_bytes(),
            login=self._login(client.advertised),
            kafka=self._kafka(),
            external=self._external("client.external"),
            external_client=self._external_port("client"),
            external_wire=self._external_port("wire", "wire.listen", "client.external_listen"),
            http_access=self._http_access(),
            insecure_plaintext=self._required(INSECURE, bool),
            pin_feature_level=self._required("pin_feature_level", bool),
            settings=tuple(_shown(self._given, setting) for setting in SETTINGS.values()),
        )
        self._check_exposure(config)
        return config

    def _check_exposure(self, config: Config) -> None:
        if (port := refused_port(config)) is None:
            return
        key, address = port
        allow = SETTINGS[INSECURE]
        secure = "set tls.certificate, tls.key and tls.authority"
        if config.tls is not None:
            secure = "turn off kafka.sasl_plaintext"
        problem = (
            f"{address} is beyond loopback and has no TLS, so anyone on the network could read and change "
            f"records; {secure}, or, if you trust the whole network, set {allow.key} = true "
            f"({allow.variable}=true)"
        )
        raise ConfigError(self._given[key].source, key, problem)

    def _optional(self, key: str, kind: type[_Value]) -> _Value | None:
        entry = _entry(self._given, SETTINGS[key])
        if entry is None:
            return None
        try:
            value = SETTINGS[key].parse(entry.value)
        except BadValue as error:
            raise self._wrong(key, error.expected) from error
        assert isinstance(value, kind), f"the parser of {key} must return {kind}, not {type(value)}"
        return value

    def _required(self, key: str, kind: type[_Value]) -> _Value:
        value = self._optional(key, kind)
        if value is None:
            setting = SETTINGS[key]
            raise ConfigError(
                "configuration", key, f"must be set (file, {setting.variable} or {setting.flag})"
            )
        return value

    def _wrong(self, key: str, expected: str) -> ConfigError:
        entry = _visible_entry(self._given, SETTINGS[key])
        assert entry is not None, f"only a setting that has a value can be invalid, but {key} has none"
        return ConfigError(entry.source, key, f"expected {expected}, got {entry.value!r}")

    def _advertised(self, section: str, listen: Address) -> Address:
        key = f"{section}.advertised"
        address = self._optional(key, Address)
        if address is None:
            if listen.is_wildcard:
                problem = f"must be set, because {section}.listen ({listen}) is a wildcard address"
                raise ConfigError("configuration", key, problem)
            return listen
        if address.is_wildcard:
            raise self._wrong(key, "an address that others can connect to")
        return address

    def _external(self, key: str) -> Address | None:
        address = self._optional(key, Address)
        if address is not None and (address.is_wildcard or not address.port):
            raise self._wrong(key, "an address that clients can connect to")
        return address

    def _external_port(self, section: str, *needed: str) -> Endpoint | None:
        key = f"{section}.external_listen"
        listen, address = self._optional(key, Address), self._external(f"{section}.external")
        if listen is None:
            if address is not None and needed:
                raise self._wrong(f"{section}.external", f"{key} to be set as well")
            return None
        for each in (f"{section}.external", *needed):
            if self._optional(each, Address) is None:
                raise self._wrong(key, f"{each} to be set as well")
        assert address is not None
        return Endpoint(listen, address)

    def _beside(self, section: str, client_advertised: Address) -> Endpoint | None:
        """Return the addresses of the optional listener that `section` configures, or None if it is off."""
        listen = self._optional(f"{section}.listen", Address)
        if listen is None:
            if self._optional(f"{section}.advertised", Address) is not None:
                raise self._wrong(f"{section}.advertised", f"{section}.listen to be set as well")
            return None
        if listen.is_wildcard and self._optional(f"{section}.advertised", Address) is None:
            # A client that reaches the client port probably reaches this one, or else falls back.
            return Endpoint(listen, Address(client_advertised.host, listen.port))
        return Endpoint(listen, self._advertised(section, listen))

    def _http_access(self) -> HttpAccess:
        records = self._required("http.records", bool)
        origins = self._optional("http.origins", frozenset) or frozenset()
        hosts = self._optional("http.hosts", frozenset) or frozenset()
        for key, value in (("http.records", records), ("http.hosts", hosts)):
            if value and self._optional("http.listen", Address) is None:
                raise self._wrong(key, "http.listen to be set as well")
        if origins and not records:
            raise self._wrong("http.origins", "http.records to be true as well")
        return HttpAccess(records, origins, hosts)

    def _members(self, node_id: str, peer_listen: Address) -> tuple[dict[str, Address], Address]:
        """Return the initial members of a new cluster, and this node's peer address."""
        given = self._optional("peers", object)
        if given is None:  # a single-node cluster
            own = self._advertised("peer", peer_listen)
            return {node_id: own}, own
        if isinstance(given, PeerNames):
            members, own = self._named(given, node_id)
        else:
            members = cast("dict[str, Address]", given)
            self._check_members(members, node_id)
            own = members[node_id]
        advertised = self._optional("peer.advertised", Address)
        if advertised not in (None, own):
            raise self._wrong("peer.advertised", f"the address of this node in peers ({own})")
        return members, own

    def _named(self, names: PeerNames, node_id: str) -> tuple[dict[str, Address], Address]:
        try:
            return names.first_members(node_id), names.address_of(node_id)
        except BadValue as error:
            raise self._wrong("peers", error.expected) from error

    def _check_members(self, members: dict[str, Address], node_id: str) -> None:
        if node_id not in members:
            raise self._wrong("peers", f"a member list that includes this node ({node_id})")
        for member, address in members.items():
            if address.is_wildcard:
                raise self._wrong("peers", f"an address for {member} that others can connect to")
        if len(set(members.values())) < len(members):
            raise self._wrong("peers", "a different address for each member")

    def _raft(self) -> RaftConfig:
        low = self._required("raft.election_timeout_min", float)
        high = self._required("raft.election_timeout_max", float)
        heartbeat = self._required("raft.heartbeat", float)
        if heartbeat <= 0:
            raise self._wrong("raft.heartbeat", "more than zero")
        if heartbeat * _HEARTBEATS_PER_TIMEOUT > low:
            raise self._wrong("raft.election_timeout_min", f"at least {_HEARTBEATS_PER_TIMEOUT} heartbeats")
        if high <= low:
            raise self._wrong("raft.election_timeout_max", "more than raft.election_timeout_min")
        return RaftConfig(low, high, heartbeat)

    def _log(self) -> LogConfig:
        size = self._required("log.segment_bytes", int)
        entries = self._required("log.segment_entries", int)
        if not _SEGMENT_BYTES_MIN <= size <= _SEGMENT_BYTES_MAX:
            raise self._wrong("log.segment_bytes", "64KiB to 2GiB")
        if not 2 <= entries <= 10_000_000:
            raise self._wrong("log.segment_entries", "2 to 10000000")
        retention_bytes = self._optional("log.retention_bytes", int)
        retention_age_s = self._optional("log.retention_age", float)
        if retention_bytes is not None and retention_bytes < size:
            raise self._wrong("log.retention_bytes", "at least log.segment_bytes")
        if retention_age_s is not None and retention_age_s < _RETENTION_AGE_S_MIN:
            raise self._wrong("log.retention_age", "at least 1s")
        scrub_bytes_per_s = self._optional("log.scrub_mb_per_s", int)
        scrub_period_s = self._required("log.scrub_period", float)
        clean_rate = SETTINGS["log.clean_mb_per_s"]
        clean_bytes_per_s = self._required(clean_rate.key, int)
        return LogConfig(
            segment_bytes=size,
            segment_entries=entries,
            retention=RetentionLimits(
                retention_bytes,
                retention_age_s,
                self._required("log.replay_bytes", int),
                self._required("log.reclaim_within", float),
                self._required("log.clean_undo", float),
                self._required("tiering.grace_period", float),
            ),
            scrub_bytes_per_s=scrub_bytes_per_s,
            scrub_period_s=scrub_period_s,
            clean_bytes_per_s=clean_bytes_per_s,
            is_clean_rate_default=clean_bytes_per_s == clean_rate.parse(clean_rate.default),
        )

    def _limits(self) -> Limits:
        batch = self._required("limits.batch_bytes", int)
        record = self._required("limits.record_bytes", int)
        calls = self._required("limits.concurrent_calls", int)
        connections = self._required("limits.connections", int)
        write_timeout = self._required("limits.write_timeout", float)
        timeout = self._required("limits.produce_timeout", float)
        if not 1 <= batch <= BATCH_BYTES_MAX:
            raise self._wrong("limits.batch_bytes", f"1 to {BATCH_BYTES_MAX}")
        if not 1 <= record <= batch:
            raise self._wrong("limits.record_bytes", "1 to limits.batch_bytes")
        if calls < 1:
            raise self._wrong("limits.concurrent_calls", "1 or more")
        if not 1 <= connections < 2**31:
            raise self._wrong("limits.connections", "1 or more")
        if write_timeout <= 0:
            raise self._wrong("limits.write_timeout", "more than zero")
        if timeout <= 0:
            raise self._wrong("limits.produce_timeout", "more than zero")
        grace = self._required("limits.shutdown_grace", float)
        return Limits(record, batch, calls, connections, write_timeout, timeout, grace, self._resources())

    def _resources(self) -> Resources:
        detected = detect_resources()
        memory_bytes = self._optional("limits.memory", int)
        if memory_bytes is None:
            return detected
        if memory_bytes < 1:
            raise self._wrong("limits.memory", "more than zero")
        return Resources(memory_bytes, detected.cpus)

    def _keys(self) -> KeySource | None:
        file, line = self._optional(KeyFile.setting, str), self._optional(KeyCommand.setting, str)
        if file is not None and line is not None:
            raise ConfigError(
                "configuration", KeyCommand.setting, f"cannot be combined with {KeyFile.setting}"
            )
        if file is not None:
            return KeyFile(Path(file).absolute())
        return None if line is None else KeyCommand(line)

    def _tls(self) -> TlsConfig | None:
        files = {name: self._optional(f"tls.{name}", str) for name in ("certificate", "key", "authority")}
        if not any(files.values()):
            return None
        for name, file in files.items():
            if file is None:
                raise ConfigError(
                    "configuration", f"tls.{name}", "must be set: mutual TLS needs a certificate, key and CA"
                )
            self._check_file(f"tls.{name}", file)
        return TlsConfig(*(Path(file) for file in files.values() if file is not None))

    def _grants(self) -> Path | None:
        file = self._optional("authorization.grants", str)
        if file is None:
            return None
        if self._tls() is None:
            raise self._wrong(
                "authorization.grants",
                "TLS to be configured, because clients are identified only over TLS",
            )
        self._check_file("authorization.grants", file)
        return Path(file)

    def _check_file(self, key: str, file: str) -> None:
        """Check that a file exists. It is not read, because --print-config may run as another user."""
        try:
            is_file = stat.S_ISREG(os.stat(file).st_mode)
        except PermissionError as error:
            raise unreadable(key, file) from error
        except (OSError, ValueError):
            is_file = False
        if not is_file:
            raise self._wrong(key, "an existing file")

    def _login(self, client_advertised: Address) -> Endpoint | None:
        login = self._beside("login", client_advertised)
        if login is not None and self._tls() is None:
            raise self._wrong(
                "login.listen", "TLS to be configured, because passwords are sent only over TLS"
            )
        return login

    def _kafka(self) -> KafkaConfig | None:
        listen, advertised = (self._optional(f"kafka.{name}", tuple) for name in ("listen", "advertised"))
        creates, partitions = (
            self._required("kafka.auto_create_topics", bool),
            self._required("kafka.default_partitions", int),
        )
        if not 1 <= partitions <= MAX_PARTITIONS_PER_TOPIC:
            raise self._wrong("kafka.default_partitions", f"1 to {MAX_PARTITIONS_PER_TOPIC}")
        session_s = self._required("kafka.group_session_timeout", float)
        if not 1 <= session_s <= 1_800:
            raise self._wrong("kafka.group_session_timeout", "1s to 30m")
        if listen is None:
            if advertised is not None:
                raise self._wrong("kafka.advertised", "kafka.listen to be set as well")
            return None
        if not all(each.port for each in listen):
            raise self._wrong(
                "kafka.listen", "fixed ports, because each node advertises the Kafka ports of the others"
            )
        if advertised is None and any(each.is_wildcard for each in listen):
            problem = "must be set, because clients cannot connect to the address in kafka.listen"
            raise ConfigError("configuration", "kafka.advertised", problem)
        advertised = advertised or listen
        if len(advertised) != len(listen) or any(each.is_wildcard or not each.port for each in advertised):
            raise self._wrong("kafka.advertised", "one reachable address for each address in kafka.listen")
        try:
            require("kafka", "the Kafka listener", "kio")
        except MissingExtra as error:
            raise ConfigError("configuration", "kafka.listen", str(error)) from error
        rack = self._optional("kafka.rack", str) or ""
        validates = self._required("kafka.validate_records", bool)
        timeout_s = self._required("kafka.max_transaction_timeout", float)
        endpoints = tuple(map(Endpoint, listen, advertised))
        is_plain = self._required("kafka.sasl_plaintext", bool)
        return KafkaConfig(endpoints, rack, creates, partitions, validates, timeout_s, session_s, is_plain)

    def _audit_topic_bytes(self) -> int | None:
        key = "logging.audit_topic_bytes"
        size = self._optional(key, int)
        if size is not None and not 0 < size < 2**63:
            raise self._wrong(key, "a size above zero")
        if size is not None and self._tls() is None:
            raise self._wrong(
                key, "TLS to be configured, because without TLS anyone could forge audit events"
            )
        return size

    def _format(self) -> Format:
        name = self._required("logging.format", str)
        if name not in get_args(Format):
            raise self._wrong("logging.format", " or ".join(get_args(Format)))
        return cast(Format, name)

    def _level(self) -> int:
        name = self._required("logging.level", str).lower()
        if name not in _LEVELS:
            raise self._wrong("logging.level", " or ".join(_LEVELS))
        return _LEVELS[name]
