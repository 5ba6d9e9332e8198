"""A certificate that HAProxy rejects disables only its listener and leaves no files behind."""

import datetime as dt
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from cluster.ingress.routes import ANY_HOST, Certificate, Listener, Owner, Protocol, Route, ServicePort, Share, Traffic
from tests.integration.ingress.conftest import Front, pods
from tests.ports import free_port

PAGE = ServicePort("shop", "page", "80")


def weak_certificate() -> str:
    key = rsa.generate_private_key(65537, 1024)  # too short for OpenSSL's usual level
    name, now = x509.Name([]), dt.datetime.now(dt.UTC)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now, now + dt.timedelta(days=1))
    shown = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    form = serialization.PrivateFormat.PKCS8
    private = key.private_bytes(serialization.Encoding.PEM, form, serialization.NoEncryption())
    return (shown + private).decode()


async def test_rejected_certificate_does_not_affect_other_listeners(front: Front, tmp_path: Path) -> None:
    secure = Listener(
        "gateway", free_port(), Protocol.HTTPS, "gateway", certificates=(Certificate("shop/tls", weak_certificate()),)
    )
    route = Route("ingress", Owner("1", "shop", "page"), ANY_HOST, shares=(Share(PAGE),))
    async with pods("one") as (pod,):
        await front.manager.apply(Traffic((front.listener, secure), (route,), {}, {PAGE: (pod.endpoint,)}))
        assert (await front.get("example.com")).startswith("one")
    assert len([entry for entry in (tmp_path / "files").iterdir() if entry.is_dir()]) == 1
