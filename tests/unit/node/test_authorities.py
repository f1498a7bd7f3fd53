"""Certificates as other authorities make them."""

import asyncio
import datetime as dt
import ipaddress

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from quorumlog.client import AsyncClient, Tls, UnknownOption
from quorumlog.node.config.node_config import ConfigError, TlsConfig
from quorumlog.node.security.tls import Certificates

KEYS = {
    "P-256": lambda: ec.generate_private_key(ec.SECP256R1()),
    "P-384": lambda: ec.generate_private_key(ec.SECP384R1()),
    "RSA": lambda: rsa.generate_private_key(65537, 2048),
    "P-521": lambda: ec.generate_private_key(ec.SECP521R1()),
    "Ed25519": ed25519.Ed25519PrivateKey.generate,
}


def signed(name, key, issuer=None):
    """Return a certificate and its key; a name with a slash is a node's or a client's, any other a CA's."""
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    by, signing_key = (issuer[0].subject, issuer[1]) if issuer else (subject, key)
    now, day = dt.datetime.now(dt.UTC), dt.timedelta(days=1)
    builder = x509.CertificateBuilder(
        by, subject, key.public_key(), x509.random_serial_number(), now - day, now + 30 * day
    )
    builder = builder.add_extension(x509.BasicConstraints("/" not in name, None), critical=True)
    if "/" in name:
        paths = [name, "role/admin"] if name.startswith("client/") else [name]
        uris = [x509.UniformResourceIdentifier(f"quorumlog://test/{path}") for path in paths]
        names = x509.SubjectAlternativeName([*uris, x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
        builder = builder.add_extension(names, critical=False)
    return builder.sign(signing_key, hashes.SHA256()), key


@pytest.fixture
def files_of(tmp_path):
    """Make files under an intermediate CA, which is all that is trusted."""
    intermediate = signed("intermediate", KEYS["P-256"](), signed("root", KEYS["P-256"]()))
    pem = serialization.Encoding.PEM
    (tmp_path / "ca.pem").write_bytes(intermediate[0].public_bytes(pem))

    def make(name, kind="P-256"):
        certificate, key = signed(name, KEYS[kind](), intermediate)
        stem = tmp_path / name.replace("/", "-")
        stem.with_suffix(".pem").write_bytes(certificate.public_bytes(pem))
        form, plain = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        stem.with_suffix(".key").write_bytes(key.private_bytes(pem, form, plain))
        return {
            "authority": tmp_path / "ca.pem",
            "certificate": stem.with_suffix(".pem"),
            "key": stem.with_suffix(".key"),
        }

    return make


async def test_peers_connect_under_an_intermediate_authority(files_of):
    first, second = (
        Certificates(TlsConfig(**files_of(f"node/{name}")), "test", name) for name in ("n1", "n2")
    )
    seen = asyncio.get_running_loop().create_future()

    def accepted(_reader, writer):
        seen.set_result(first.node_of(writer.get_extra_info("peercert")))
        writer.transport.abort()

    async with await asyncio.start_server(accepted, "127.0.0.1", 0, ssl=first.accepting()) as server:
        _, writer = await asyncio.open_connection(*server.sockets[0].getsockname(), ssl=second.dialling())
        assert await asyncio.wait_for(seen, 10) == "n2"
        writer.transport.abort()


@pytest.mark.parametrize("kind", ["P-256", "P-384", "RSA"])
async def test_clients_connect_with_each_supported_key(start_node, files_of, kind):
    tls = Tls(*files_of("client/me", kind).values())
    settings = {f"tls__{name}": str(path) for name, path in files_of("node/n1", kind).items()}
    node = await start_node(tls=tls, wire__listen="127.0.0.1:0", **settings)
    async with AsyncClient(node.address, tls=tls) as client:
        assert (await client.create_topic("orders")).name == "orders"


@pytest.mark.parametrize("kind", ["P-521", "Ed25519"])
def test_keys_that_grpc_cannot_use_are_refused_at_once(files_of, kind):
    with pytest.raises(ConfigError, match=f"gRPC does not support {kind} keys"):
        Certificates(TlsConfig(**files_of("node/n1", kind)), "test", "n1")
    with pytest.raises(UnknownOption, match=f"gRPC does not support {kind} keys"):
        AsyncClient("127.0.0.1:1", tls=Tls(*files_of("client/me", kind).values()))
