"""A Secret's certificate is either served unchanged or rejected with a reason, without affecting others."""

import datetime as dt

import pytest

from cluster.ingress.certificates import BadCertificate, certificate_in, read_certificate
from cluster.pki.authority import make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from tests.unit.ingress.tls_secrets import data

NOW = dt.datetime.now(dt.UTC)


def pair(name: str) -> tuple[bytes, bytes]:
    issued = issue_key_pair(make_authority("test", now=NOW), CertificateContent(name, usages=(Usage.SERVER,)), now=NOW)
    return issued.certificate_pem, issued.key_pem


def test_text_around_certificate_may_have_any_encoding() -> None:
    certificate, key = pair("a")
    loaded = read_certificate(data("# für uns\n".encode("latin-1") + certificate, key))
    assert certificate.decode().strip() in loaded
    assert key.decode().strip() in loaded


def test_mismatched_key_is_rejected() -> None:
    with pytest.raises(BadCertificate, match="do not match"):
        read_certificate(data(pair("a")[0], pair("a")[1]))


def test_error_names_the_missing_key() -> None:
    assert certificate_in(None) == ""
    with pytest.raises(BadCertificate, match=r"has no tls\.key"):
        read_certificate({"tls.crt": ""})
