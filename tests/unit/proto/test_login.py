"""SCRAM verifiers against published exchanges, and the syntax of `authorization`."""

from __future__ import annotations

import hashlib
import hmac
from base64 import b64decode, b64encode

import pytest

from quorumlog.proto.login import scram
from quorumlog.proto.login.authorization import basic, bearer, credentials_in, new_token

SALT = "W22ZaJ0SNY7soEsUEjb6gQ=="
NONCE = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
EXCHANGE = f"n=user,r=rOprNGfwEbeRWgbNEkqO,r={NONCE},s={SALT},i=4096,c=biws,r={NONCE}".encode()


@pytest.mark.parametrize(
    ("mechanism", "proof", "signature"),
    [
        # RFC 7677, section 3.
        (
            scram.SHA_256,
            "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
            "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
        ),
        # No RFC has one for SHA-512: this is the same exchange, computed by the package scramp.
        (
            scram.SHA_512,
            "gMGXRcevScNtxZ6/8lQYpGtnsNAc3mGcmNomv+xnoOMw+3R2xNJdMNnzMlTN8PPC6wdp6dybEmDYXYTxwnYPJQ==",
            "ZQnYEgWQMFmmsM8aQMF0nDDCy/AgCzkwk8CmMZYcMg0vSVlKDanekLtifDSeVGT4+5ZxXnJq199RVG2rR7N7Zw==",
        ),
    ],
)
def test_a_verifier_is_enough_for_the_server_s_side_of_scram(
    mechanism: str, proof: str, signature: str
) -> None:
    verifier, name = scram.derive(mechanism, b"pencil", b64decode(SALT), 4096), scram.HASHES[mechanism]
    signed = hmac.digest(verifier.stored_key, EXCHANGE, name)
    client_key = bytes(a ^ b for a, b in zip(b64decode(proof), signed, strict=True))
    assert hashlib.new(name, client_key).digest() == verifier.stored_key
    assert hmac.digest(verifier.server_key, EXCHANGE, name) == b64decode(signature)
    assert scram.matches(verifier, b"pencil")
    assert not scram.matches(verifier, b"Pencil")
    assert not scram.matches(verifier, verifier.stored_key)


def test_credentials_arrive_as_they_were_sent() -> None:
    assert basic("Aladdin", "open sesame") == "Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==", "RFC 7617"
    assert credentials_in(basic("a.b", "ü: :")) == ("a.b", "ü: :".encode())
    token = new_token("a.b")
    assert credentials_in(bearer(token)) == ("a.b", token.encode())


def test_malformed_credentials_are_none() -> None:
    pairs = (b"a", b"a:", b":b", b"\xff:b", b"a\nadmin:b", b"a:b\0", b"a:" + b"b" * 1025)
    texts = ["", "Basic", "Basic ü", "Basic !", "Digest YTpi", "Bearer x", f"Bearer qlt.a b.{'0' * 64}"]
    for text in (*texts, *(f"Basic {b64encode(pair).decode()}" for pair in pairs)):
        assert credentials_in(text) is None, text
