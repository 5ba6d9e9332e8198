"""Serving certificates for members on loopback."""

import datetime as dt
import ssl
import tempfile

from cluster.clock import utc_now
from cluster.pki.authority import Authority
from cluster.pki.issue import CertificateContent, KeyPair, Usage, issue_key_pair


def serving_pair(authority: Authority, address: str = "127.0.0.1", age: dt.timedelta = dt.timedelta()) -> KeyPair:
    content = CertificateContent("member", ip_addresses=(address,), usages=(Usage.SERVER,))
    return issue_key_pair(authority, content, now=utc_now() - age)


def server_context(authority: Authority, **certificate) -> ssl.SSLContext:
    pair, context = serving_pair(authority, **certificate), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.NamedTemporaryFile() as file:
        file.write(pair.certificate_pem + pair.key_pem)
        file.flush()
        context.load_cert_chain(file.name)
    return context
