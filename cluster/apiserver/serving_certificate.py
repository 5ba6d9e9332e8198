"""
The apiserver's TLS configuration: its serving certificate (self-signed by default) and optional client certificates.
"""

import functools
import socket
import ssl
from pathlib import Path

from cluster.apiserver.flags.options import Options
from cluster.pki.self_signed import make_self_signed
from cluster.process.serving_tls import RenewedContext

NAMES = (
    "localhost",
    "kubernetes",
    "kubernetes.default",
    "kubernetes.default.svc",
    "kubernetes.default.svc.cluster.local",
)
CIPHERS = "ECDHE+AESGCM:ECDHE+CHACHA20"
"""The cipher suites for TLS 1.2: forward secrecy and authenticated encryption, which TLS 1.3 always has."""


def serving_files(options: Options, service_address: str) -> tuple[str, str]:
    """Return the certificate and key paths. Without a configured certificate, create one in cert-dir if needed."""
    if options.tls_cert_file:
        return options.tls_cert_file, options.tls_private_key_file
    directory = Path(options.cert_dir)
    certificate, key = directory / "apiserver.crt", directory / "apiserver.key"
    if not (certificate.exists() and key.exists()):
        addresses = ["127.0.0.1", options.advertise_address, options.bind_address, service_address]
        concrete = [address for address in addresses if address not in ("", "0.0.0.0", "::")]  # noqa: S104
        make_self_signed(certificate, key, (socket.gethostname(), *NAMES), concrete)
    return str(certificate), str(key)


def server_context(options: Options, certificate: str, key: str) -> ssl.SSLContext:
    """Return a TLS 1.2+ context that accepts, but does not require, certificates from the client or front proxy CA."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(CIPHERS)
    context.load_cert_chain(certificate, key)
    context.num_tickets = 0  # session tickets take a third of a handshake's CPU time, and few API clients use them
    context.set_alpn_protocols(["http/1.1"])
    for authority in (options.client_ca_file, options.requestheader_client_ca_file):
        if authority:
            context.load_verify_locations(authority)
            context.verify_mode = ssl.CERT_OPTIONAL
    return context


def serving_context(options: Options, certificate: str, key: str) -> RenewedContext:
    """Return a context that is reloaded by `renew`. The apiserver already watches the files."""
    return RenewedContext.of(functools.partial(server_context, options, certificate, key))
