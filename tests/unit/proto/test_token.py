"""Tokens: conversion to bytes and text and back, merged tokens, and invalid ones."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorumlog.proto.token import (
    BIRTH_ID_BYTES,
    NO_TOKEN,
    RAFT_GROUPS_MAX,
    BadToken,
    Token,
)

OURS = b"our cluster's id"
INDEXES = st.dictionaries(st.integers(0, RAFT_GROUPS_MAX - 1), st.integers(0, 2**64 - 1))
TOKENS = st.one_of(st.just(NO_TOKEN), st.builds(Token.of, st.sampled_from((OURS, b"")), INDEXES))


@given(st.binary(min_size=BIRTH_ID_BYTES, max_size=BIRTH_ID_BYTES).filter(any), INDEXES)
def test_a_token_gives_back_what_it_was_made_of(birth_id: bytes, indexes: dict[int, int]) -> None:
    token = Token.of(birth_id, indexes)
    assert (token.birth_id, token.indexes()) == (birth_id, indexes)
    assert Token.parse(bytes(token)) == Token.parse(str(token)) == token
    assert len(token) <= 1024


@given(TOKENS, TOKENS, TOKENS)
@pytest.mark.slow
def test_a_merged_token_asks_for_what_each_asks_for(one: Token, other: Token, third: Token) -> None:
    merged = one.merged(other)
    groups = one.indexes().keys() | other.indexes().keys()
    assert merged.indexes() == {
        group: max(one.indexes().get(group, 0), other.indexes().get(group, 0)) for group in groups
    }
    assert merged.merged(one) == merged
    assert merged == other.merged(one)
    assert merged.merged(third) == one.merged(other.merged(third))


def test_tokens_of_two_clusters_are_not_merged() -> None:
    with pytest.raises(BadToken, match="different clusters"):
        Token.of(OURS, {0: 5}).merged(Token.of(b"another cluster!", {0: 6}))


@pytest.mark.parametrize(
    ("given", "problem"),
    [
        (b"5", "expected version 1, got 53"),
        (b"\x01" + OURS[1:], "expected at least 17 bytes, got 16"),
        (b"\x01" + OURS + b"\x00", "is truncated"),
        (b"\x01" + OURS + b"\x00\x80", "is truncated"),
        (b"\x01" + OURS + b"\x00" + b"\xff" * 9 + b"\x02", "exceeds 64 bits"),
        (b"\x01" + OURS + b"\x00" + b"\xff" * 20, "exceeds 64 bits"),
        (b"\x01" + OURS + b"\x00\x81\x00", "not minimally encoded"),
        (b"\x01" + OURS + b"\x01\x05\x01\x06", "Raft group number of at least 2, got 1"),
        (b"\x01" + OURS + b"\x40\x05", "got 64"),
        ("not a token", "not a valid session token"),
        ("tökèn", "not a valid session token"),
        ("1234", "expected version 1"),
    ],
)
def test_what_is_no_token(given: bytes | str, problem: str) -> None:
    with pytest.raises(BadToken, match=problem):
        Token.parse(given)
