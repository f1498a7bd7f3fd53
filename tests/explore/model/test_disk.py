"""The model's search for copies of records."""

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from quorumlog.proto.checksum import key_id_of
from tests.explore.model.disk import copies_in, mark_of
from tests.support.keys import NEW, id_of


def test_a_key_id_that_occurs_in_ciphertext_by_chance_hides_no_record(tmp_path):
    prefix, nonce = key_id_of(NEW).to_bytes(4, "little"), bytes(12)
    body = AESGCM(NEW).encrypt(nonce, bytes(4) + mark_of(7), None)
    (tmp_path / "file").write_bytes(prefix + nonce + prefix + body[4:])
    assert copies_in(tmp_path) == {7: {(id_of(NEW), "file")}}
