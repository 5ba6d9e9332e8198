"""The ssl module reads only files, and a kubeconfig usually has its certificate and key inline."""

import dataclasses
import ssl

import pytest

from cluster.clock import utc_now
from cluster.machinery.kubeconfig.client_config import ClientConfig
from cluster.machinery.kubeconfig.credential_files import build_context
from cluster.pki.authority import make_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair


def test_key_is_loaded_by_a_python_without_memfd_create(tmp_path, monkeypatch):
    monkeypatch.delattr("os.memfd_create", raising=False)
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    authority, content = make_authority("ca", now=utc_now()), CertificateContent("admin", usages=(Usage.CLIENT,))
    pair, other = (issue_key_pair(authority, content, now=utc_now()) for _ in range(2))
    config = ClientConfig(servers=("https://127.0.0.1",), cert_data=pair.certificate_pem, key_data=pair.key_pem)

    build_context(config)

    with pytest.raises(ssl.SSLError, match="KEY_VALUES_MISMATCH"):
        build_context(dataclasses.replace(config, key_data=other.key_pem))
    assert list(tmp_path.iterdir()) == []
