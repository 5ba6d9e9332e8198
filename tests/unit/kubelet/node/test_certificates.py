"""The certificates that a kubelet renews, and its warnings about those not renewed."""

import datetime as dt
import pathlib

import pytest

from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from cluster.kubelet.configuration import KubeletSettings, from_configuration
from cluster.kubelet.node.certificates import EXPIRY, NODE_SERVICES, CertificateManager, managed_certificates
from cluster.machinery.objects import Object
from cluster.pki.authority import make_authority
from cluster.pki.catalogue import CERTIFICATES, Renewal
from cluster.pki.issue import CertificateContent, issue_key_pair

NOW = dt.datetime(2026, 11, 1, tzinfo=dt.UTC)


class EventLog:
    """An Event recorder that stores its Events."""

    def __init__(self) -> None:
        self.events: list[tuple[str, str, str]] = []

    def record(
        self, obj: Object, event_type: str, reason: str, message: str, *, action: str = "", field_path: str = ""
    ) -> None:
        self.events.append((obj["metadata"]["name"], reason, message))


@pytest.fixture
def client(tmp_path: pathlib.Path) -> ApiClient:
    authority = make_authority("kubernetes", now=NOW)
    for name in ("kubelet-client", "kube-proxy", "etcd/server"):
        days = 400 if name == "kubelet-client" else 90
        pair = issue_key_pair(authority, CertificateContent("x"), now=NOW, lifetime=dt.timedelta(days=days))
        path = tmp_path / f"{name}.crt"
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(pair.certificate_pem)
    files = {"cert_file": tmp_path / "kubelet-client.crt", "key_file": tmp_path / "kubelet-client.key"}
    return ApiClient(ClientConfig(servers=("https://192.0.2.1:6443",), **files))  # type: ignore[arg-type]


def test_node_services_match_certificates_renewed_by_request() -> None:
    asked_for = {entry.path for entry in CERTIFICATES if entry.renewal is Renewal.REQUEST}

    assert asked_for == {"kubelet-client", "kubelet-server", *NODE_SERVICES}


def test_configuration_selects_certificates_to_renew(client: ApiClient) -> None:
    served = {"tlsCertFile": "/pki/kubelet-server.crt", "tlsPrivateKeyFile": "/pki/kubelet-server.key"}

    def names(**configuration: bool) -> list[str]:
        configured = from_configuration({**served, **configuration})
        return [
            certificate.name
            for certificate in managed_certificates(KubeletSettings(node_name="n1", **configured), client, ())
        ]

    assert names() == []
    assert names(rotateCertificates=True) == ["kubelet-client", "kube-proxy"]
    assert names(serverTLSBootstrap=True) == ["kubelet-server"]


def test_unrenewed_certificates_are_reported_hourly_and_exported(client: ApiClient) -> None:
    reported, clock = EventLog(), [NOW + dt.timedelta(days=59)]
    manager = CertificateManager(KubeletSettings(node_name="n1"), client, reported, (), now=lambda: clock[0])
    manager.warn()
    assert reported.events == []
    assert EXPIRY.value("etcd/server") == (NOW + dt.timedelta(days=90)).timestamp()

    clock[0] = NOW + dt.timedelta(days=78)
    manager.warn()
    manager.warn()

    assert [(name, reason) for name, reason, _ in reported.events] == [("n1", "CertificateExpiring")] * 2
    assert (
        "Certificate etcd/server was not renewed and expires at 2027-01-30 00:00Z, in less than 14"
        in reported.events[0][2]
    )
    clock[0] += dt.timedelta(hours=1)
    manager.warn()
    assert len(reported.events) == 4
