"""The configuration of Prometheus for one cluster."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from quorumlog.command.generate.alerts import JOB
from quorumlog.command.generate.yaml_text import Value, to_yaml

NAME: Final = "prometheus.yml"

_HEAD: Final = """\
# Made by `quorumlog generate prometheus`. If you have a Prometheus already, copy the job there.
"""


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """The files that Prometheus shows and trusts, by their absolute paths."""

    ca: str
    cert: str
    key: str


@dataclass(frozen=True, slots=True)
class Scraping:
    """What to scrape. `nodes`: the HTTP addresses by node id."""

    cluster: str
    nodes: Mapping[str, str]
    tls: TlsFiles | None = None
    interval: str = "15s"
    alertmanager: str = ""


def prometheus_file(scraping: Scraping) -> str:
    """Return the file as text."""
    config: dict[str, Value] = {
        "global": {"scrape_interval": scraping.interval, "evaluation_interval": scraping.interval},
        "rule_files": ["*.rules.yml"],  # beside this file
    }
    if scraping.alertmanager:
        targets: Value = [{"targets": [scraping.alertmanager]}]
        config["alerting"] = {"alertmanagers": [{"static_configs": targets}]}
    job: dict[str, Value] = {"job_name": JOB}
    if scraping.tls is not None:
        job["scheme"] = "https"
        job["tls_config"] = {
            "ca_file": scraping.tls.ca,
            "cert_file": scraping.tls.cert,
            "key_file": scraping.tls.key,
        }
    job["static_configs"] = [
        {"targets": [address], "labels": {"cluster": scraping.cluster, "instance": node_id}}
        for node_id, address in scraping.nodes.items()
    ]
    config["scrape_configs"] = [job]
    return _HEAD + to_yaml(config)
