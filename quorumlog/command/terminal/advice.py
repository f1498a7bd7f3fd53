"""Troubleshooting hints for each cause of a connection failure. No I/O."""

from __future__ import annotations

# A phrase of the cause (see client/base/causes.py) -> the advice.
_ADVICE = (
    (
        "does not resolve",
        "check the spelling, and DNS or /etc/hosts on this machine; or use an IP address",
    ),
    (
        "connection refused",
        "nothing listens on the port: check that the node is running, and that this is its client port",
    ),
    ("no route", "check the network between this machine and the node"),
    ("unreachable", "check the network between this machine and the node"),
    ("uses plaintext", "the node does not use TLS: omit --ca, --cert and --cert-key"),
    ("not signed by the given CA", "set --ca to the CA that signed the node's certificate"),
    ("TLS handshake", "check --ca, --cert and --cert-key, and that the certificate names this address"),
    (
        "closed by peer",
        "check that this is the client port; if the node uses TLS, it closes plain connections: add --ca, "
        "--cert and --cert-key; with a password or token, use its login port",
    ),
    ("this is the peer port", "use the client port: the peer port is only for nodes"),
    ("not a gRPC server", "the port is another service's, or the node's HTTP port: use the client port"),
    (
        "incompatible version",
        "another service uses the port, or the versions of client and node do not match",
    ),
    ("no response to the handshake", "another service uses the port, or the node's process is paused"),
    ("connection timed out", "the machine is down, or a firewall drops packets"),
    ("request timed out", "the node's process hangs or is paused, or a firewall drops packets"),
)


def advice_on(cause: str) -> str:
    """Return a troubleshooting hint for the cause of a connection failure, or "" if there is none."""
    return next((advice for phrase, advice in _ADVICE if phrase in cause), "")  # by text: only a hint
