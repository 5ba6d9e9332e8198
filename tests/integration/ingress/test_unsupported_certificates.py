"""Certificates that the openssl program can create but the ingress cannot serve are rejected with a reason."""

import subprocess
from pathlib import Path

import pytest

from cluster.ingress.certificates import BadCertificate, certificate_in, read_certificate
from tests.unit.ingress.tls_secrets import data


def test_unsupported_curve_is_rejected(tmp_path: Path) -> None:
    def openssl(*arguments: str) -> None:
        subprocess.run(["openssl", *arguments], cwd=tmp_path, check=True, capture_output=True)

    openssl("ecparam", "-name", "prime239v1", "-genkey", "-noout", "-out", "key")
    openssl("req", "-x509", "-new", "-key", "key", "-subj", "/CN=a", "-out", "certificate")
    secret = {"data": data((tmp_path / "certificate").read_bytes(), (tmp_path / "key").read_bytes())}
    assert certificate_in(secret) == ""
    with pytest.raises(BadCertificate, match="not supported"):
        read_certificate(secret["data"])


def test_a_key_that_openssl_finds_too_short_is_refused(tmp_path: Path) -> None:
    making = ["-newkey", "rsa:1024", "-nodes", "-subj", "/CN=a", "-keyout", "key", "-out", "certificate"]
    subprocess.run(["openssl", "req", "-x509", *making], cwd=tmp_path, check=True, capture_output=True)
    with pytest.raises(BadCertificate, match="key too small"):
        read_certificate(data((tmp_path / "certificate").read_bytes(), (tmp_path / "key").read_bytes()))
