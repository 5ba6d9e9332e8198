"""Certificates from a CA that only the test trusts."""

import datetime as dt
import pathlib

from cluster.pki.authority import make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair


def certificate_for(folder: pathlib.Path, *names: str) -> tuple[str, ...]:
    """Return the arguments for `kubectl create secret tls`. The CA certificate is `ca.crt` in the same directory."""
    now = dt.datetime.now(dt.UTC)
    authority = make_authority("shop", now=now)
    content = CertificateContent(common_name=names[0], dns_names=names, usages=(Usage.SERVER,))
    pair = issue_key_pair(authority, content, now=now)
    for name, text in (("ca", authority.certificate_pem), ("cert", pair.certificate_pem), ("key", pair.key_pem)):
        (folder / f"{name}.crt").write_bytes(text)
    return f"--cert={folder / 'cert.crt'}", f"--key={folder / 'key.crt'}"
