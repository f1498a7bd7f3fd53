"""Configuration: the source of each value, refused values, and the error messages."""

from __future__ import annotations

import argparse
import hashlib
import json
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import pytest

from quorumlog.node.config.node_config import ConfigError, add_flags, build, effective, gather, known
from quorumlog.node.config.parse import Address
from quorumlog.node.config.settings import SETTINGS
from tests.support.node.config import MINIMAL, load


def test_a_node_id_and_a_directory_are_enough_for_a_cluster_of_one(tmp_path: Path) -> None:
    config = load(tmp_path)
    assert config.members == {"n1": Address("127.0.0.1", 9651)}
    assert config.client.listen == config.client.advertised == Address("127.0.0.1", 9650)
    assert (config.raft.election_timeout_s_min, config.raft.heartbeat_s) == (0.4, 0.1)
    assert config.log.segment_bytes == 64 * 2**20
    assert config.tls is None


def test_the_cluster_id_is_made_of_the_cluster_s_name(tmp_path: Path) -> None:
    config = load(tmp_path, MINIMAL + 'cluster = "orders"\n')
    assert config.cluster_id == hashlib.blake2b(b"orders", digest_size=16).digest()


def test_sections_and_dotted_keys_mean_the_same(tmp_path: Path) -> None:
    in_section = load(tmp_path, MINIMAL + '[client]\nlisten = "127.0.0.1:1"\n[log]\nsegment_entries = 7\n')
    dotted = load(tmp_path, MINIMAL + 'client.listen = "127.0.0.1:1"\nlog.segment_entries = 7\n')
    assert in_section == dotted


def test_a_flag_overrides_the_environment_which_overrides_the_file(tmp_path: Path) -> None:
    text = MINIMAL + 'raft.heartbeat = "50ms"\ncluster = "file"\nlog.segment_bytes = "1MiB"\n'
    environment = {"QUORUMLOG_CLUSTER": "environment", "QUORUMLOG_LOG__SEGMENT_BYTES": "2MiB"}
    config = load(tmp_path, text, "--log-segment-bytes", "3MiB", environment=environment)
    assert config.raft.heartbeat_s == 0.05
    assert config.cluster == "environment"
    assert config.log.segment_bytes == 3 * 2**20


def test_set_takes_any_key(tmp_path: Path) -> None:
    assert load(tmp_path, MINIMAL, "--set", "limits.batch_bytes=2MiB").limits.batch_bytes == 2 * 2**20


def test_members_come_as_a_list_or_with_commas(tmp_path: Path) -> None:
    text = MINIMAL + 'peers = ["n1=10.0.0.1:9651", "n2=[::1]:9651"]\n'
    environment = {"QUORUMLOG_PEERS": "n1=10.0.0.1:9651, n2=[::1]:9651"}
    config = load(tmp_path, text)
    assert config == load(tmp_path, environment=environment)
    assert config.members["n2"] == Address("::1", 9651)
    assert config.peer.advertised == Address("10.0.0.1", 9651)


@pytest.mark.parametrize(
    ("node_id", "peers", "members"),
    [
        ("n2", "dns:n{1..3}.example:9651", {f"n{number}": f"n{number}.example:9651" for number in (1, 2, 3)}),
        ("n1", "dns:n{1..3}:9651", {f"n{number}": f"n{number}:9651" for number in (1, 2, 3)}),
        ("log09", "dns:log{08..10}.a.b:1", {f"log{each}": f"log{each}.a.b:1" for each in ("08", "09", "10")}),
        ("a02", "dns:a0{1..2}:1", {"a01": "a01:1", "a02": "a02:1"}),
        ("pod-2", "dns:pods:9651", {f"pod-{number}": f"pod-{number}.pods:9651" for number in (0, 1, 2)}),
    ],
)
def test_the_dns_has_names_for_members(
    tmp_path: Path, node_id: str, peers: str, members: Mapping[str, str]
) -> None:
    config = load(tmp_path, f'node_id = "{node_id}"\ndata = "x"\npeers = "{peers}"\n')
    assert {name: str(address) for name, address in config.members.items()} == members
    assert str(config.peer.advertised) == members[node_id]


def test_a_node_without_a_number_is_no_pod(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"yields this node's id \(first\), not ids like quorumlog-0"):
        load(tmp_path, 'node_id = "first"\ndata = "x"\npeers = "dns:pods:9651"\n')


def test_a_pod_that_joins_later_is_none_of_the_first_members(tmp_path: Path) -> None:
    config = load(tmp_path, 'node_id = "pod-3"\ndata = "x"\npeers = "dns:pods:9651"\n')
    assert sorted(config.members) == ["pod-0", "pod-1", "pod-2"]
    assert str(config.peer.advertised) == "pod-3.pods:9651"


@pytest.mark.parametrize(
    ("line", "nearest_key"),
    [
        ('client.lisen = "127.0.0.1:1"', "client.listen"),
        ('raft.hartbeat = "1s"', "raft.heartbeat"),
        ('listen = "127.0.0.1:1"', "client.listen"),
        ('nodeid = "n1"', "node_id"),
    ],
)
def test_an_unknown_key_is_refused_and_the_nearest_named(tmp_path: Path, line: str, nearest_key: str) -> None:
    with pytest.raises(ConfigError, match=f"unknown key; did you mean {nearest_key}[?]$") as caught:
        load(tmp_path, line + "\n" + MINIMAL)
    assert caught.value.source == str(tmp_path / "node.toml")


@pytest.mark.parametrize("section", sorted({key.rpartition(".")[0] for key in SETTINGS} - {""}))
def test_an_empty_section_sets_nothing(tmp_path: Path, section: str) -> None:
    for text in (f"[{section}]\n# commented = 1\n", f"{section} = {{}}\n"):
        assert load(tmp_path, MINIMAL + text) == load(tmp_path)


def test_a_file_may_have_only_comments(tmp_path: Path) -> None:
    assert load(tmp_path, "# nothing yet\n", "--node-id", "n7", "--data", "data").node_id == "n7"


@pytest.mark.parametrize("key", ["cluster", "raft.heartbeat", "raft.unknown", "raf"])
def test_an_empty_table_that_is_no_section_is_refused(tmp_path: Path, key: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load(tmp_path, f"{MINIMAL}[{key}]\n")
    assert caught.value.key == key


def test_an_unknown_section_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"rfat.heartbeat: unknown key; did you mean raft.heartbeat"):
        load(tmp_path, MINIMAL + '[rfat]\nheartbeat = "1s"\n')
    with pytest.raises(ConfigError, match=r"rfat: unknown key"):
        load(tmp_path, MINIMAL + "[rfat]\n")


@pytest.mark.parametrize(
    "variable", ["QUORUMLOG_CLIENT__LISTN", "QUORUMLOG_NODEID", "QUORUMLOG_RAFT__X", "QUORUMLOG_CLUSTR"]
)
def test_a_misspelt_variable_is_refused(tmp_path: Path, variable: str) -> None:
    with pytest.raises(ConfigError, match=f"environment: {variable}: unknown variable"):
        load(tmp_path, environment={variable: "x"})


def test_variables_of_other_programs_are_left_alone(tmp_path: Path) -> None:
    environment = {"QUORUMLOG_TEST_SEED": "1", "QUORUMLOG_BOOTSTRAP_SERVERS": "x", "PATH": "/bin"}
    assert load(tmp_path, environment=environment) == load(tmp_path)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        (
            "raft.heartbeat = 100",
            "raft.heartbeat: expected a duration such as 500ms, 90s, 1h30m or 7 days",
        ),
        ('raft.heartbeat = "0ms"', "raft.heartbeat: expected more than zero"),
        ('raft.heartbeat = "300ms"', "raft.election_timeout_min: expected at least 2 heartbeats"),
        ('raft.election_timeout_max = "400ms"', "expected more than raft.election_timeout_min"),
        ('log.segment_bytes = "64 miles"', "log.segment_bytes: expected a size such as 64MiB"),
        ("log.segment_bytes = true", "log.segment_bytes: expected a size such as 64MiB"),
        ('log.segment_bytes = "1KiB"', "log.segment_bytes: expected 64KiB to 2GiB"),
        ("log.segment_entries = 1", "log.segment_entries: expected 2 to 10000000"),
        ('log.segment_entries = "many"', "log.segment_entries: expected a whole number"),
        ('log.retention_bytes = "32MiB"', "log.retention_bytes: expected at least log.segment_bytes"),
        ('log.retention_age = "500ms"', "log.retention_age: expected at least 1s"),
        ("log.retention_age = 7", "log.retention_age: expected a duration"),
        ('limits.batch_bytes = "9MiB"', "limits.batch_bytes: expected 1 to 8388608"),
        ('limits.record_bytes = "9MiB"', "limits.record_bytes: expected 1 to limits.batch_bytes"),
        ("limits.concurrent_calls = 0", "limits.concurrent_calls: expected 1 or more"),
        ('limits.produce_timeout = "0s"', "limits.produce_timeout: expected more than zero"),
        ('client.listen = "localhost"', "client.listen: expected an address"),
        ('client.listen = "localhost:70000"', "client.listen: expected an address"),
        ('client.listen = "::1:9650"', "client.listen: expected an IPv6 address in brackets"),
        (
            'client.listen = "0.0.0.0:9650"',
            "client.advertised: must be set, because client.listen",
        ),
        ('client.advertised = "0.0.0.0:1"', "expected an address that others can connect to"),
        ('peers = ["n2=10.0.0.1:1"]', r"peers: expected a member list that includes this node \(n1\)"),
        ('peers = ["n1=10.0.0.1:1", "n1=10.0.0.2:1"]', "each member to be listed once, got n1 twice"),
        ('peers = ["n1=10.0.0.1:1", "n2=10.0.0.1:1"]', "a different address for each member"),
        ('peers = ["n1=0.0.0.0:1"]', "an address for n1 that others can connect to"),
        ('peers = ["n1"]', "node=host:port for each member, got 'n1'"),
        ("peers = 3", "peers: expected a list such as"),
        ('peers = "dns:n{1..3}"', "peers: expected names such as dns:"),
        ('peers = "dns:n{1..3}:0"', "peers: expected names such as dns:"),
        ('peers = "dns:n{1..x}:9651"', "peers: expected names such as dns:"),
        ('peers = "dns::9651"', "peers: expected names such as dns:"),
        ('peers = "dns:n{3..1}:9651"', "an ascending range"),
        ('peers = "dns:n{1..999999999}:9651"', "an ascending range of at most 32 members"),
        ('peers = "dns:log{1..3}:9651"', r"yields this node's id \(n1\), not ids like log1"),
        ('peers = "dns:n{1..3}:9651"\npeer.advertised = "n1:1"', "the address of this node in peers"),
        (
            'peers = ["n1=10.0.0.1:1"]\npeer.advertised = "10.0.0.2:1"',
            "expected the address of this node in peers",
        ),
        ('cluster = "../x"', "cluster: expected 1 to 64 letters"),
        ('cluster = ""', "cluster: expected 1 to 64 letters"),
        ('logging.level = "loud"', "logging.level: expected debug or info or warning or error"),
        ('tls.key = "key.pem"', "tls.certificate: must be set: mutual TLS needs a certificate, key and CA"),
        ('tls.key = "a"\ntls.certificate = "b"\ntls.authority = "c"', "expected an existing file"),
    ],
)
def test_what_does_not_fit_is_refused_with_expected_and_actual(
    tmp_path: Path, line: str, message: str
) -> None:
    with pytest.raises(ConfigError, match=message):
        load(tmp_path, MINIMAL + line + "\n")


@pytest.mark.parametrize("missing", range(5))
def test_the_external_ports_need_all_their_settings(tmp_path, missing):
    keys = [
        "client.external",
        "client.external_listen",
        "wire.listen",
        "wire.external",
        "wire.external_listen",
    ]
    lines = [f'{key} = "localhost:{9000 + number}"\n' for number, key in enumerate(keys)]
    assert load(tmp_path, MINIMAL + "".join(lines)).external_wire.advertised == Address("localhost", 9003)
    del lines[missing]
    with pytest.raises(ConfigError, match=keys[missing]):
        load(tmp_path, MINIMAL + "".join(lines))


def test_everything_is_kept_unless_a_limit_is_set(tmp_path: Path) -> None:
    log = load(tmp_path).log
    assert (log.retention.size_bytes, log.retention.age_s) == (None, None)
    log = load(tmp_path, MINIMAL + 'log.retention_bytes = "10GiB"\nlog.retention_age = "7d"\n').log
    assert (log.retention.size_bytes, log.retention.age_s) == (10 * 2**30, 7 * 86_400.0)


def test_what_is_missing_is_named_with_every_way_to_set_it(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"node_id: must be set \(file, QUORUMLOG_NODE_ID or --node-id\)"):
        load(tmp_path, 'data = "x"\n')


def test_a_file_that_is_not_there_or_no_toml_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="not a TOML file"):
        load(tmp_path, "node_id = n1")
    with pytest.raises(ConfigError, match="expected KEY=VALUE"):
        load(tmp_path, MINIMAL, "--set", "cluster")
    with pytest.raises(ConfigError, match="cannot be read: No such file"):
        load(tmp_path, MINIMAL, "--config", str(tmp_path / "absent.toml"))


def test_the_effective_settings_are_a_file_again_and_say_where_they_come_from(tmp_path: Path) -> None:
    file = tmp_path / "node.toml"
    file.write_text(MINIMAL + 'peers = ["n1=10.0.0.1:9651"]\n')
    parser = argparse.ArgumentParser()
    add_flags(parser)
    given = gather(parser.parse_args(["--config", str(file)]), {"QUORUMLOG_RAFT__HEARTBEAT": "50ms"})
    shown = effective(given)
    assert f'node_id = "n1"  # {file}' in shown
    assert 'raft.heartbeat = "50ms"  # QUORUMLOG_RAFT__HEARTBEAT' in shown
    assert 'log.segment_bytes = "64MiB"  # default' in shown
    assert "# tls.key is not set" in shown
    assert load(tmp_path, shown) == build(given)


def test_a_secret_is_in_no_output_and_no_error(tmp_path: Path) -> None:
    given = known({"node_id": "n1", "data": "d", "encryption.key_command": "TOKEN=dummy fetch"}, "--set")
    assert 'encryption.key_command = "(hidden)"  # --set' in effective(given)
    assert "dummy" not in effective(given) + repr(build(given))
    with pytest.raises(ConfigError, match=r"key_command: expected text, got '\(hidden\)'"):
        load(tmp_path, MINIMAL, "--encryption-key-command", "TOKEN=dummy\nfetch")


@pytest.mark.parametrize("key", ["zzzz", "log.retention.hours", "log.index.size.max.bytes"])
def test_only_close_spellings_are_suggested(tmp_path: Path, key: str) -> None:
    with pytest.raises(ConfigError, match=r"unknown key$"):
        load(tmp_path, f"{key} = 1\n{MINIMAL}")


def run_node(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "quorumlog.node", *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


@pytest.mark.slow
def test_the_command_prints_its_configuration_and_refuses_a_bad_one(tmp_path: Path) -> None:
    shown = run_node("--node-id", "n1", "--data", str(tmp_path / "data"), "--print-config")
    assert shown.returncode == 0
    assert f"data = {json.dumps(str(tmp_path / 'data'))}  # --data" in shown.stdout
    refused = run_node("--node-id", "n/1", "--data", str(tmp_path / "data"))
    assert refused.returncode == 2
    assert refused.stderr.startswith("quorumlog: --node-id: node_id: expected 1 to 64 letters")
    assert not (tmp_path / "data").exists()


@pytest.mark.slow
def test_the_printed_configuration_is_utf_8_in_an_ascii_locale(tmp_path, monkeypatch):
    file = tmp_path / "knöten.toml"
    file.write_text('node_id = "n1"\ndata = "Köln"\n')
    monkeypatch.setenv("LC_ALL", "C")
    monkeypatch.setenv("PYTHONUTF8", "0")
    shown = run_node("--config", str(file), "--print-config")
    assert shown.returncode == 0, shown.stderr
    assert load(tmp_path, shown.stdout).data == Path("Köln")
    assert run_node("--config", str(file)).returncode == 2, "this locale has no name for the directory"


@pytest.mark.parametrize(
    ("given", "rate"), [("12.5", 12_500_000), ('" 0.1"', 100_000), ("0", 0), ("32.0", 32e6)]
)
def test_a_rate_may_have_a_fraction(tmp_path, given, rate):
    log = load(tmp_path, f"{MINIMAL}log.clean_mb_per_s = {given}\nlog.scrub_mb_per_s = {given}").log
    assert log.clean_bytes_per_s == log.scrub_bytes_per_s == rate
    assert log.is_clean_rate_default == (rate == 32e6)


@pytest.mark.parametrize("given", ["-1", "nan", "inf", "true", '"12,5"', '"1G"', '""', '"0.0000001"'])
def test_an_invalid_rate_is_refused(tmp_path, given):
    with pytest.raises(ConfigError, match="clean_mb_per_s"):
        load(tmp_path, f"{MINIMAL}log.clean_mb_per_s = {given}")
