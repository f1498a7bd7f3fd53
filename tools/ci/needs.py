"""What steps need, and its installation. Installations run in the background, beside the first steps."""

from __future__ import annotations

import glob
import os
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any, Final

from tools.ci.seed import TOP

CONSTRAINTS: Final = Path(__file__).with_name("constraints.txt")

# Debian packages, each with the program or the path pattern that shows that it is installed.
_DEBIAN: Final = {
    "chromium": "chromium",
    "containernetworking-plugins": "/usr/lib/cni/bridge",
    "curl": "curl",
    "debootstrap": "debootstrap",
    "default-jdk-headless": "javac",
    "docker-compose": "docker-compose",
    "fish": "fish",
    "gcc": "cc",
    "golang-github-golang-protobuf-1-5-dev": "/usr/share/doc/golang-github-golang-protobuf-1-5-dev",
    "golang-go": "go",
    "golang-google-grpc-dev": "/usr/share/gocode/src/google.golang.org/grpc",
    "haproxy": "haproxy",
    "iproute2": "ip",
    "iptables": "iptables",
    "jq": "jq",
    "kcat": "kcat",
    "libc6-arm64-cross": "/usr/aarch64-linux-gnu/lib/libc.so.6",
    "libc6-dev": "/usr/include/stdio.h",
    "libgeronimo-annotation-1.3-spec-java": "/usr/share/java/geronimo-annotation-1.3-spec.jar",
    "libgrpc-java": "/usr/share/java/grpc-api.jar",
    "libguava-java": "/usr/share/java/guava.jar",
    "libnetty-java": "/usr/share/java/netty-codec-http2.jar",
    "libperfmark-java": "/usr/share/java/perfmark-api.jar",
    "libprotobuf-java": "/usr/share/java/protobuf.jar",
    "libstdc++6-arm64-cross": "/usr/aarch64-linux-gnu/lib/libstdc++.so.6",
    "make": "make",
    "nginx": "nginx",
    "nodejs": "node",
    "postgresql": "/usr/lib/postgresql/*/bin/initdb",
    "prometheus": "prometheus",
    "prometheus-alertmanager": "prometheus-alertmanager",
    "protobuf-compiler": "protoc",
    "protobuf-compiler-grpc-java-plugin": "grpc_java_plugin",
    "protoc-gen-go": "protoc-gen-go",
    "protoc-gen-go-grpc": "protoc-gen-go-grpc",
    "python3-venv": "/usr/lib/python3*/ensurepip",
    "qemu-user": "qemu-aarch64",
    "systemd": "systemd-analyze",
    "wine": "wine",
    "wine64": "/usr/lib/wine/wine64",
    "zsh": "zsh",
}
_CONDA_FORGE: Final = ("--override-channels", "--channel", "conda-forge")
# Environments from conda-forge, for programs of which Debian has no recent version.
_CONDA: Final = {
    "actionlint": ("actionlint=1.7", "shellcheck"),
    "compose": ("docker-compose=5.5", "docker-buildx=0.34"),
    "grpcurl": ("grpcurl",),
    "helm": ("kubernetes-helm=4.2",),
    "kubernetes": (
        "kubernetes-client=1.34",
        "kubernetes-server=1.34",
        "kubernetes-helm=4.2",
        "etcd=3.4",
        "coredns",
    ),
    "seaweedfs": ("seaweedfs=4.18",),
}
OLDEST_PYTHON: Final = "3.11"  # in .venv
PYTHONS: Final = ("3.12", "3.13", "3.14", "3.15")  # the others, each in .venv-VERSION
_NEWEST_PYTHON: Final = "3.15.0"  # in .venv-newest; exact, so that no new release can fail the gate
ARM64_PYTHON: Final = OLDEST_PYTHON  # .venv compiles its bytecode
WINDOWS_PYTHON: Final = "3.13"
# Interpreters of other platforms: the variable with the directory, conda-forge's platform, and the version.
_FOREIGN_PYTHONS: Final = {
    "arm64-python": ("PYTHON_FOR_ARM64", "linux-aarch64", ARM64_PYTHON),
    "windows-python": ("PYTHON_FOR_WINDOWS", "win-64", WINDOWS_PYTHON),
}
DEVELOPER_EXTRAS: Final = frozenset(("bench", "dev", "docs", "integration", "kubernetes"))
# What the tests in .venv-lowest and .venv-newest need beside the product.
_TEST_TOOLS: Final = (
    "confluent-kafka",
    "hypothesis",
    "kafka-python",
    "pandas",
    "polars",
    "pytest",
    "pytest-asyncio",
    "pytest-timeout",
    "pytest-xdist",
)


class InstallFailed(Exception):
    """A step cannot run. The message has the installer's output."""


@dataclass(frozen=True, slots=True)
class Provided:
    """How a step finds what was installed."""

    path: tuple[Path, ...] = ()
    variables: tuple[tuple[str, str], ...] = ()


class Installer:
    """Installs each need once, in the order of their first mention. `_begin` knows their names."""

    def __init__(self, needs: Iterable[str]) -> None:
        wanted = dict.fromkeys(needs)
        # One queue for each package manager, because both lock their caches.
        self._apt, self._conda = ThreadPoolExecutor(1), ThreadPoolExecutor(1)
        self._debian = self._apt.submit(_install_debian, [name for name in wanted if name in _DEBIAN])
        self._jobs = {name: self._begin(name) for name in wanted}

    def environment(self, needs: Iterable[str]) -> Mapping[str, str]:
        """Wait for these needs, and return the variables that lead to them. Raises InstallFailed."""
        provided = [job.result() for name in needs if (job := self._jobs[name])]
        path = [*(str(each) for one in provided for each in one.path), os.environ["PATH"]]
        return {"PATH": os.pathsep.join(path), **dict(each for one in provided for each in one.variables)}

    def close(self) -> None:
        """Wait for the installations that have begun, and drop the others."""
        self._apt.shutdown(cancel_futures=True)
        self._conda.shutdown(cancel_futures=True)

    def _begin(self, name: str) -> Future[Provided] | None:
        if name in _DEBIAN:
            return self._debian if _lacks(name) else None
        if name in _CONDA:
            return self._conda.submit(_install_conda, name, *_CONDA[name])
        if (version := name.removeprefix("python")) in PYTHONS:
            return self._conda.submit(self._install_other_python, version)
        if name in _FOREIGN_PYTHONS:
            return self._conda.submit(_install_foreign_python, name, *_FOREIGN_PYTHONS[name])
        if name == "newest-python":
            return self._conda.submit(_install_newest_python)
        if name == "venv":
            return self._conda.submit(_install_python, OLDEST_PYTHON, TOP / ".venv", "dev,integration")
        if name == "lowest-versions":
            return self._conda.submit(_install_lowest_versions)
        if name == "uv":
            return self._conda.submit(_provide_uv)
        if name == "compose-plugin":
            return self._conda.submit(_install_compose_plugin)
        return self._apt.submit({"base-image": _make_base_image, "history": _fetch_history}[name])

    def _install_other_python(self, version: str) -> Provided:
        self._debian.result()  # the compiler, for the developers' packages that have no wheel yet
        return _install_python(version, TOP / f".venv-{version}", "dev", "polars", "sqlalchemy")


def user_extras() -> list[str]:
    """Return the extras that users install."""
    return [name for name in _project()["optional-dependencies"] if name not in DEVELOPER_EXTRAS]


def _project() -> Any:
    return tomllib.loads((TOP / "pyproject.toml").read_text())["project"]


def _run(*command: str | Path, **variables: str) -> str:
    try:
        done = subprocess.run(
            command,
            cwd=TOP,
            env={**os.environ, **variables},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
    except OSError as error:
        raise InstallFailed(f"cannot run {command[0]}: {error}") from error
    if done.returncode:
        raise InstallFailed(f"{' '.join(map(str, command))} failed:\n{done.stdout}")
    return done.stdout


def _lacks(package: str) -> bool:
    sign = _DEBIAN[package]
    return not (glob.glob(sign) if sign.startswith("/") else shutil.which(sign))


def _install_debian(packages: Iterable[str]) -> Provided:
    missing = list(filter(_lacks, packages))
    if not missing:
        return Provided()
    if os.getuid():
        raise InstallFailed(f"install these Debian packages first: {' '.join(missing)}")
    if "postgresql" in missing:  # the tests start their own server
        settings = Path("/etc/postgresql-common/createcluster.conf")
        settings.parent.mkdir(exist_ok=True)
        settings.write_text("create_main_cluster = false\n")
    _run("apt-get", "update", "-qq")
    _run("apt-get", "install", "-yqq", "--no-install-recommends", *missing, DEBIAN_FRONTEND="noninteractive")
    return Provided()


def _install_conda(name: str, *packages: str) -> Provided:
    prefix = TOP / f".venv-{name}"
    stamp = prefix / ".installed"
    if not stamp.exists() or stamp.read_text() != repr(packages):
        shutil.rmtree(prefix, ignore_errors=True)
        _run("micromamba", "create", "--yes", "--prefix", prefix, *_CONDA_FORGE, *packages)
        stamp.write_text(repr(packages))
    return Provided(path=(prefix / "bin",))


def _install_compose_plugin() -> Provided:
    """Debian 12 has only docker-compose 1.29, and the README's commands need `docker compose`.

    With buildx, `docker build` uses BuildKit, which takes half the time of the classic builder.
    """
    (programs,) = _install_conda("compose", *_CONDA["compose"]).path
    plugins = programs.parent / "docker" / "cli-plugins"
    plugins.mkdir(parents=True, exist_ok=True)
    for name in ("docker-compose", "docker-buildx"):
        (plugins / name).unlink(missing_ok=True)
        (plugins / name).symlink_to(programs / name)
    return Provided(variables=(("DOCKER_CONFIG", str(plugins.parent)),))


@cache
def _uv() -> Path:
    venv = TOP / ".venv-uv"
    if not (venv / "bin" / "pip").exists():
        _run(sys.executable, "tools/make_venv.py", venv)
    _run(venv / "bin" / "pip", "install", "--constraint", CONSTRAINTS, "uv")
    return venv / "bin" / "uv"


def _provide_uv() -> Provided:
    """Not on the path: its directory also has a Python."""
    return Provided(variables=(("UV", str(_uv())), ("UV_CONSTRAINT", str(CONSTRAINTS))))


def _install_python(version: str, venv: Path, extras: str, *packages: str) -> Provided:
    """The interpreters of conda-forge are optimized builds, which those of pyenv are not."""
    if not (venv / "bin" / "python").exists():
        (programs,) = _install_conda(f"python{version}", f"python={version}").path
        _run(_uv(), "venv", "--clear", "--python", programs / "python", venv)
    pinned = "--python", venv, "--constraint", CONSTRAINTS, "--build-constraint", CONSTRAINTS
    wanted = "pip", "setuptools", "wheel", *packages, "--editable", f".[{extras}]"
    _run(_uv(), "pip", "install", *pinned, *wanted)
    for stamp in (".runs", ".installed"):  # the Makefile's
        (venv / stamp).touch()
    return Provided()


def _install_foreign_python(name: str, variable: str, platform: str, version: str) -> Provided:
    """Not on the path: it runs only in an emulator."""
    (programs,) = _install_conda(name, f"--platform={platform}", f"python={version}").path
    return Provided(variables=((variable, str(programs.parent)),))


def _install_newest_python() -> Provided:
    """Install every extra for users, at the pinned versions. A package without a wheel is a failure."""
    venv = TOP / ".venv-newest"
    (programs,) = _install_conda(f"python{_NEWEST_PYTHON}", f"python={_NEWEST_PYTHON}").path
    _run(_uv(), "venv", "--clear", "--python", programs / "python", venv)
    pinned = "--python", venv, "--constraint", CONSTRAINTS, "--build-constraint", CONSTRAINTS
    wheels = "--only-binary=:all:", "--no-binary=pysyncobj"
    wanted = *_TEST_TOOLS, "grpcio-status", "--editable", f".[{','.join(user_extras())}]"
    _run(_uv(), "pip", "install", *pinned, *wheels, *wanted)
    return Provided()


def _install_lowest_versions() -> Provided:
    """Install the lowest version that pyproject.toml allows of each package that users get directly.

    grpcio gets the lowest version of the client and the embedded log. That of the extra `server` is in .venv.
    """
    venv = TOP / ".venv-lowest"
    (programs,) = _install_conda(f"python{OLDEST_PYTHON}", f"python={OLDEST_PYTHON}").path
    _run(_uv(), "venv", "--clear", "--python", programs / "python", venv)
    options = [f"--extra={name}" for name in user_extras()]
    overrides = venv / "overrides.txt"
    overrides.write_text(next(each for each in _project()["dependencies"] if each.startswith("grpcio>")))
    options.append(f"--overrides={overrides}")
    lowest = venv / "lowest.txt"
    options += ["--resolution=lowest-direct", f"--output-file={lowest}"]
    _run(_uv(), "pip", "compile", "--python", venv, *options, "pyproject.toml")
    tools = [pin for pin in CONSTRAINTS.read_text().splitlines() if pin.partition("==")[0] in _TEST_TOOLS]
    _run(
        _uv(),
        "pip",
        "install",
        "--python",
        venv,
        "--requirement",
        lowest,
        *tools,
        "grpcio-status",
        "--editable",
        ".",
    )
    return Provided()


def _make_base_image() -> Provided:
    _run(TOP / "deploy" / "make_base_image.sh")
    return Provided()


def _fetch_history() -> Provided:
    """The last release is built from its commit."""
    if _run("git", "rev-parse", "--is-shallow-repository").strip() == "true":
        _run("git", "fetch", "--quiet", "--unshallow")
    return Provided()
