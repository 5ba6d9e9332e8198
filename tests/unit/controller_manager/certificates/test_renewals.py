"""Automatic approval applies only to an unchanged renewal of the requester's own certificate."""

import datetime as dt
from typing import Any

import pytest

from cluster.controller_manager.certificates.cleaner import is_expired
from cluster.controller_manager.certificates.renewals import host_of, renewal_error
from cluster.pki.authority import make_private_key
from cluster.pki.issue import CertificateContent
from cluster.pki.signing_request import (
    CLIENT_SIGNER,
    KUBELET_CLIENT,
    KUBELET_SERVING,
    make_signing_request,
    read_signing_request,
)
from cluster.pki.vouching import LABEL, address_label, vouched_addresses

KUBELET = ("system:node:n1", "system:nodes", "system:authenticated")
PROXY = ("system:kube-proxy", "hanse:host:n1", "system:authenticated")
NODES = ("system:nodes",)


def error_for(requester: tuple[str, ...], signer: str, name: str, groups: tuple[str, ...], *names: str) -> str:
    dns, addresses = [n for n in names if n[0].isalpha()], [n for n in names if n[0].isdigit()]
    content = CertificateContent(name, groups, tuple(dns), tuple(addresses))
    spec = {"username": requester[0], "groups": list(requester[1:]), "signerName": signer}
    request = read_signing_request(make_signing_request(content, make_private_key()))
    return renewal_error(spec, request, host_of(spec), ("192.0.2.21",))


def test_node_can_renew_each_of_its_four_certificates() -> None:
    assert error_for(KUBELET, KUBELET_CLIENT, "system:node:n1", NODES) == ""
    assert error_for(KUBELET, KUBELET_SERVING, "system:node:n1", NODES, "192.0.2.21", "n1") == ""
    assert error_for(PROXY, CLIENT_SIGNER, "system:kube-proxy", ("hanse:host:n1",)) == ""
    assert error_for(("system:cluster-dns", *PROXY[1:]), CLIENT_SIGNER, "system:cluster-dns", ("hanse:host:n1",)) == ""


@pytest.mark.parametrize(
    ("requester", "signer", "name", "groups", "names", "why"),
    [
        (KUBELET, KUBELET_CLIENT, "system:node:n2", NODES, (), "the common name is 'system:node:n2'"),
        (
            KUBELET,
            KUBELET_SERVING,
            "system:node:n2",
            NODES,
            ("n2", "192.0.2.22"),
            "the common name is 'system:node:n2'",
        ),
        (KUBELET, KUBELET_SERVING, "system:node:n1", NODES, ("n1", "192.0.2.21", "192.0.2.100"), "its addresses are"),
        (KUBELET, KUBELET_SERVING, "system:node:n1", NODES, ("n1", "192.0.2.22"), "its addresses are"),
        (KUBELET, KUBELET_SERVING, "system:node:n1", NODES, ("n1", "kubernetes", "192.0.2.21"), "its names are"),
        (KUBELET, KUBELET_CLIENT, "system:node:n1", ("system:masters", *NODES), (), "its groups are system:masters"),
        (KUBELET, KUBELET_CLIENT, "system:node:n1", (), (), "its groups are none"),
        (KUBELET, CLIENT_SIGNER, "system:kube-proxy", ("hanse:host:n1",), (), "the common name is 'system:kube-proxy'"),
        (
            KUBELET,
            CLIENT_SIGNER,
            "system:node:n1",
            ("system:masters",),
            (),
            "hosts cannot renew 'system:node:n1' with signer",
        ),
        (PROXY, CLIENT_SIGNER, "system:kube-proxy", ("hanse:host:n2",), (), "its groups are hanse:host:n2"),
        (PROXY, CLIENT_SIGNER, "system:kube-proxy", ("hanse:host:n1", "system:masters"), (), "its groups are"),
        (PROXY, CLIENT_SIGNER, "system:kube-proxy", ("hanse:host:n1",), ("n1",), "its names are n1, expected none"),
        (PROXY, KUBELET_SERVING, "system:kube-proxy", ("hanse:host:n1",), (), "hosts cannot renew"),
        (("kubernetes-admin", "hanse:host:n1"), CLIENT_SIGNER, "kubernetes-admin", (), (), "hosts cannot renew"),
    ],
)
def test_requester_cannot_obtain_other_certificates(
    requester: tuple[str, ...], signer: str, name: str, groups: tuple[str, ...], names: tuple[str, ...], why: str
) -> None:
    assert why in error_for(requester, signer, name, groups, *names)


def test_host_is_derived_from_the_authenticated_requester() -> None:
    assert host_of({"username": "system:node:n1", "groups": ["system:nodes"]}) == "n1"
    assert host_of({"username": "system:node:n1", "groups": ["system:authenticated"]}) == ""
    assert host_of({"username": "alice"}) == ""


def test_recorded_addresses_round_trip_through_the_label() -> None:
    for address in ("192.0.2.21", "fd00::21"):
        assert vouched_addresses({LABEL: address_label(address)}) == (address,)
    assert vouched_addresses({}) == ()
    assert vouched_addresses({LABEL: "n1"}) == ()
    both = ("192.0.2.21", "fd00::21")
    assert len(address_label(*both)) <= 63
    assert vouched_addresses({LABEL: address_label(*both)}) == both


@pytest.mark.parametrize(
    ("hours", "status", "over"),
    [
        (2, {}, False),
        (25, {}, True),
        (2, {"conditions": [{"type": "Denied"}]}, True),
        (0.5, {"conditions": [{"type": "Denied"}]}, False),
        (2, {"conditions": [{"type": "Approved"}]}, False),
        (2, {"conditions": [{"type": "Approved"}], "certificate": "eA=="}, True),
    ],
)
def test_old_signing_requests_expire(hours: float, status: dict[str, Any], over: bool) -> None:
    request = {"metadata": {"creationTimestamp": "2026-11-01T12:00:00Z"}, "status": status}

    assert is_expired(request, dt.datetime(2026, 11, 1, 12, tzinfo=dt.UTC) + dt.timedelta(hours=hours)) is over
