"""Copies of a cluster's certificates that expire within minutes."""

import base64
import datetime as dt
import pathlib

from cluster.pki.authority import Authority, load_authority
from cluster.pki.inspect import inspect_certificate
from cluster.pki.issue import issue_key_pair


def authority_of(pki: pathlib.Path, path: str = "ca") -> Authority:
    return load_authority((pki / f"{path}.crt").read_bytes(), (pki / f"{path}.key").read_bytes())


def put(files: dict[str, bytes]) -> str:
    """Return a script that overwrites files under /etc/kubernetes/pki, keeping their owner and mode."""
    return "\n".join(
        f"echo {base64.b64encode(content).decode()} | base64 -d > /etc/kubernetes/pki/{path}"
        for path, content in files.items()
    )


def renewed(
    pki: pathlib.Path, folder: pathlib.Path, now: dt.datetime, lifetime: dt.timedelta, *, written: bool = True
) -> dict[str, bytes]:
    """
    Reissue every leaf in a directory with this lifetime. Returns them by path, and writes them if `written` is set.
    """
    files: dict[str, bytes] = {}
    paths = folder.rglob("*.crt") if folder != pki else [pki / "admin.crt"]
    for path in sorted(paths):
        info = inspect_certificate(path.read_bytes())
        stem = {"etcd-ca": "etcd/ca", "front-proxy-ca": "front-proxy-ca"}.get(info.issuer, "ca")
        pair = issue_key_pair(authority_of(pki, stem), info.content, now=now, lifetime=lifetime)
        if written:
            path.write_bytes(pair.certificate_pem)
            path.with_suffix(".key").write_bytes(pair.key_pem)
        name = str(path.relative_to(folder))
        files |= {name: pair.certificate_pem, name.removesuffix("crt") + "key": pair.key_pem}
    return files
