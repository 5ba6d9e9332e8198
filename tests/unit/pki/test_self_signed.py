"""A client that uses the self-signed certificate file as its CA can verify the service by name and by address."""

import ssl
from pathlib import Path

import pytest

from cluster.pki.self_signed import make_self_signed

LONG = f"{'rack.' * 20}example.com"


def handshake(certificate: Path, key: Path, name: str) -> None:
    """Raises ssl.SSLError where the client does not trust the server."""
    server_side = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server_side.load_cert_chain(certificate, key)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = ssl.create_default_context(cafile=str(certificate)).wrap_bio(to_client, to_server, server_hostname=name)
    server = server_side.wrap_bio(to_server, to_client, server_side=True)
    for end in (client, server, client, server):
        try:
            end.do_handshake()
        except ssl.SSLWantReadError:
            continue


@pytest.mark.parametrize("name", ["localhost", "192.0.2.7", "2001:db8::7", LONG])
def test_certificate_is_trusted_by_name_and_address(tmp_path: Path, name: str) -> None:
    certificate, key = tmp_path / "pki" / "a.crt", tmp_path / "pki" / "a.key"
    make_self_signed(certificate, key, (LONG, "localhost"), ("192.0.2.7", "2001:db8::7"))
    handshake(certificate, key, name)
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(certificate, key, "other.example.com")
    assert (key.stat().st_mode & 0o777, certificate.stat().st_mode & 0o777) == (0o600, 0o644)
