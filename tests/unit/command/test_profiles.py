"""Profiles: the file, the order of sources, and the commands."""

from __future__ import annotations

import stat
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorumlog.client.base.errors import UnknownOption
from quorumlog.client.connection.tls import Tls
from quorumlog.command.main import main
from quorumlog.command.shell.connection import servers_of, settings_of, tls_of
from quorumlog.command.shell.parser import Options
from quorumlog.command.shell.profile_file import load_profiles, profile_path, save_profiles
from quorumlog.command.shell.profiles import Profile, Profiles, parse_profiles, profiles_text

texts = st.text(st.characters(exclude_categories=["Cs"]))
profiles = st.builds(Profile, *[st.none() | texts] * 4)
PROD = Profile("a:9650,b:9650", "/ca.pem", "/me.pem", "/me.key")


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A configuration directory that does not exist yet, and no variables."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    for name in ("SERVERS", "CA", "CERT", "CERT_KEY", "PROFILE"):
        monkeypatch.delenv(f"QUORUMLOG_{name}", raising=False)
    return tmp_path


@given(st.dictionaries(texts, profiles, max_size=3), texts)
def test_written_profiles_can_be_read(by_name: dict[str, Profile], in_use: str) -> None:
    written = Profiles(by_name, in_use)
    assert parse_profiles(profiles_text(written).encode()) == written


def test_the_file_reads_as_documented() -> None:
    text = profiles_text(Profiles({"prod": PROD}, "prod"))
    assert text == (
        "# Written by `quorumlog profile`, which removes comments.\n"
        'use = "prod"\n\n[profile.prod]\nservers = "a:9650,b:9650"\n'
        'ca = "/ca.pem"\ncert = "/me.pem"\ncert_key = "/me.key"\n'
    )


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("x = 1", "got 'x'"),
        ("use = 1", "expected a name for `use`"),
        ("profile = 1", "section for each profile"),
        ("profile.p = 1", "profile.p: expected a TOML table"),
        (
            'profile.p.server = "a"',
            "profile.p: expected servers, ca, cert, cert_key, cluster, "
            "user, password_file, token_file, no_discovery; got 'server'",
        ),
        ("profile.p.servers = 9650", "profile.p.servers: expected a string, got 9650"),
        ('profile.p.no_discovery = "false"', "profile.p.no_discovery: expected true or false"),
        ("[", "."),
    ],
)
def test_mistakes_in_a_file_are_named(text: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        parse_profiles(text.encode())


def test_an_error_names_the_file() -> None:
    profile_path().parent.mkdir(parents=True)
    profile_path().write_text("use = 1")
    with pytest.raises(UnknownOption, match=r"profiles\.toml: expected a name for `use`"):
        load_profiles()


def test_the_file_is_private_and_replaced_as_a_whole() -> None:
    assert load_profiles() == Profiles()
    for name in ("one", "two"):
        save_profiles(load_profiles().with_one(name, PROD))
    assert load_profiles() == Profiles({"one": PROD, "two": PROD}, "one")
    assert stat.S_IMODE(profile_path().stat().st_mode) == 0o600
    assert [file.name for file in profile_path().parent.iterdir()] == ["profiles.toml"]


def test_the_order_is_option_environment_profile_default(monkeypatch: pytest.MonkeyPatch) -> None:
    assert servers_of(Options()) == "localhost:9650"
    save_profiles(Profiles({"prod": PROD, "dev": Profile("dev:9650")}, "prod"))
    assert servers_of(Options()) == "a:9650,b:9650"
    assert servers_of(Options(profile="")) == "localhost:9650"
    assert servers_of(Options(profile="dev")) == "dev:9650"
    monkeypatch.setenv("QUORUMLOG_PROFILE", "dev")
    assert servers_of(Options()) == "dev:9650"
    assert servers_of(Options(profile="prod")) == "a:9650,b:9650"
    monkeypatch.setenv("QUORUMLOG_SERVERS", "env:9650")
    assert servers_of(Options()) == "env:9650"
    assert servers_of(Options(servers="flag:9650")) == "flag:9650"


def test_each_setting_has_a_source(monkeypatch: pytest.MonkeyPatch) -> None:
    save_profiles(Profiles({"prod": PROD}, "prod"))
    monkeypatch.setenv("QUORUMLOG_CERT_KEY", "/other.key")
    settings = settings_of(Options(ca="/mine.pem"))
    sources = {option: setting.source for option, setting in settings.items() if setting is not None}
    assert sources == {
        "servers": "profile prod",
        "ca": "--ca",
        "cert": "profile prod",
        "cert-key": "QUORUMLOG_CERT_KEY",
    }


def test_a_profile_that_does_not_exist_names_the_nearest() -> None:
    save_profiles(Profiles({"prod": PROD}))
    with pytest.raises(UnknownOption, match=r"unknown profile 'pord'; did you mean prod\?"):
        servers_of(Options(profile="pord"))
    save_profiles(Profiles({"prod": PROD}, "gone"))
    with pytest.raises(UnknownOption, match=r"profile 'gone' is in use according to .*, but does not exist"):
        servers_of(Options())


def test_the_commands(
    home: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(home)
    assert main(["profile", "ls"]) == 0
    assert "no profiles yet" in capsys.readouterr().err
    assert main(["profile", "create", "prod", "-s", "a:1", "--ca", "ca.pem"]) == 0
    assert "prod: saved in" in capsys.readouterr().err
    assert load_profiles() == Profiles({"prod": Profile("a:1", str(home / "ca.pem"))}, "prod")
    assert main(["profile", "create", "dev", "-s", "b:1"]) == 0
    assert "to use it: quorumlog profile use dev" in capsys.readouterr().err
    assert main(["profile", "use", "dev"]) == 0
    assert main(["profile", "show"]) == 0
    assert capsys.readouterr().out.splitlines()[1].split() == ["servers", "b:1", "profile", "dev"]
    assert main(["profile", "show", "prod"]) == 0
    assert "a:1" in capsys.readouterr().out
    assert main(["profile", "use", "--none"]) == 0
    assert load_profiles().in_use == ""
    assert main(["profile", "delete", "prod", "-y"]) == 0
    assert list(load_profiles().by_name) == ["dev"]


@pytest.mark.parametrize(
    "arguments",
    [
        ("create", "x"),
        ("create", "x y", "-s", "a:1"),
        ("create", "x", "-s", "a:b:c"),
        ("create", "prod", "-s", "other:1"),
        ("use",),
        ("use", "prod", "--none"),
        ("use", "pord"),
        ("show", "pord"),
        ("delete", "pord", "-y"),
    ],
)
def test_a_wrong_call_changes_nothing(arguments: tuple[str, ...]) -> None:
    kept = Profiles({"prod": PROD}, "prod")
    save_profiles(kept)
    assert main(["profile", *arguments]) == 2
    assert load_profiles() == kept


def test_white_space_around_a_token_is_ignored(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    save_profiles(Profiles({"prod": PROD}, "prod"))
    token, file = f"qlt.robot.{'0' * 64}", tmp_path / "token"
    file.write_text(f"\t{token} \n")
    assert tls_of(Options(token_file=str(file))).token == token
    assert Tls("/ca.pem", token=file.read_text()).token == token
    monkeypatch.setenv("QUORUMLOG_TOKEN", file.read_text())
    assert tls_of(Options()).token == token
    with pytest.raises(UnknownOption, match="expected a token"):
        Tls("/ca.pem", token=" ")


def test_the_strongest_source_says_how_the_client_is_identified(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    save_profiles(Profiles({"prod": PROD}, "prod"))
    token, file = f"qlt.robot.{'0' * 64}", tmp_path / "password"
    file.write_bytes(b" from a file \r\n")
    monkeypatch.setenv("QUORUMLOG_TOKEN", token)
    monkeypatch.setenv("QUORUMLOG_PASSWORD", "from a variable")
    assert tls_of(Options()) == Tls("/ca.pem", token=token)
    assert tls_of(Options(user="alice")) == Tls("/ca.pem", user="alice", password="from a variable")
    assert tls_of(Options(user="alice", password_file=str(file))).password == " from a file "
    with pytest.raises(UnknownOption, match="expected only one authentication method"):
        tls_of(Options(user="alice", cert="/me.pem"))
    with pytest.raises(UnknownOption, match="passwords and tokens need TLS"):
        tls_of(Options(profile=""))
    with pytest.raises(
        UnknownOption, match=r"^--token-file: the file cannot be read: No such file or directory$"
    ):
        tls_of(Options(token_file=token))
