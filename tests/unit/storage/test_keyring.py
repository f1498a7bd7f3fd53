"""The format of encrypted bodies, and of key files."""

from __future__ import annotations

from base64 import b64encode

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from hypothesis import given
from hypothesis import strategies as st

from quorumlog.proto.batch import encode_values
from quorumlog.storage.catalogue.batch_file import check_body
from quorumlog.storage.errors import KeyMissing, NotAuthentic
from quorumlog.storage.format import keyring
from quorumlog.storage.format.keyring import NO_KEYS, BadKeys, Keyring
from quorumlog.storage.format.offset_index import BatchRow

KEY = bytes(range(32))
KEY_ID = 0xA7BDEF39  # stored batches have it: the fingerprint must never change
RING = Keyring([KEY])
LINE = b64encode(KEY).decode()


def batch(*values: bytes) -> tuple[BatchRow, bytes]:
    header, body = encode_values(values, 1)
    return BatchRow.of(header, 1, 0, 1, 0), body


@given(st.lists(st.binary(), min_size=1))
def test_a_batch_comes_back_as_it_was(values: list[bytes]) -> None:
    plain = batch(*values)
    stored = RING.encrypt(KEY_ID, *plain)
    check_body("file", *stored)
    assert RING.decrypt(*stored) == plain


def test_the_bytes_are_as_documented() -> None:
    row, body = batch(b"secret")
    stored_row, stored = RING.encrypt(KEY_ID, row, body)
    assert (stored_row.flags, stored[:4]) == (8, KEY_ID.to_bytes(4, "little"))
    assert AESGCM(KEY).decrypt(stored[4:16], stored[16:], stored[:4]) == body + row.body_crc.to_bytes(
        4, "little"
    )


def test_each_body_has_a_fresh_nonce() -> None:
    assert len({RING.encrypt_body(KEY_ID, b"same", 0)[4:16] for _ in range(100)}) == 100


def test_every_change_and_every_cut_is_refused() -> None:
    row, stored = RING.encrypt(KEY_ID, *batch(b"secret"))
    for at in range(len(stored)):
        for altered in (stored[:at], stored[:at] + bytes([stored[at] ^ 1]) + stored[at + 1 :]):
            with pytest.raises(KeyMissing if at < 4 else NotAuthentic):
                RING.decrypt(row, altered)


def test_plain_batches_need_no_key() -> None:
    plain = batch(b"open")
    assert NO_KEYS.decrypt(*plain) == NO_KEYS.encrypt(0, *plain) == plain


def test_a_file_may_have_comments_blank_lines_and_repeats() -> None:
    assert Keyring.from_text(f"# ours\r\n\r\n  {LINE}  # first\r\n{LINE}").ids == (KEY_ID,)


@pytest.mark.parametrize("line", [LINE[:-4], LINE + "AAAA", KEY.hex(), "é" + LINE])
def test_a_bad_line_is_named_but_not_shown(line: str) -> None:
    with pytest.raises(BadKeys, match="line 2") as caught:
        Keyring.from_text(f"{LINE}\n{line}")
    assert line[5:15] not in str(caught.value)


def test_two_keys_with_one_id_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keyring, "key_id_of", lambda _: 7)
    with pytest.raises(BadKeys, match="two keys"):
        Keyring([KEY, bytes(32)])


def test_a_hash_secret_needs_its_key() -> None:
    assert RING.hash_secret(KEY_ID) not in (b"", KEY)
    with pytest.raises(KeyMissing):
        NO_KEYS.hash_secret(KEY_ID)
