"""The certificates of a node's earlier installation are rejected, whether they are still valid or have expired."""

import datetime as dt

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from multidict import CIMultiDict

from cluster.apiserver.authentication.authenticator import Authenticator
from cluster.apiserver.authentication.expired_certificates import returning_nodes
from cluster.pki import catalogue, revoked_nodes, vouching
from cluster.pki.authority import make_authority
from cluster.pki.inspect import inspect_certificate
from cluster.pki.issue import issue_key_pair
from cluster.pki.return_proof import ProofError
from cluster.pki.returning_nodes import GROUP
from tests.fakes.object_store import FakeObjects

REINSTALLED = dt.datetime(2026, 11, 1, 12, tzinfo=dt.UTC)
BEFORE = REINSTALLED - dt.timedelta(seconds=1)
AUTHORITY = make_authority("kubernetes", now=REINSTALLED - dt.timedelta(days=1))


def certificate(name, host, issued):
    [entry] = [entry for entry in catalogue.CERTIFICATES if entry.name == name]
    content = entry.content(catalogue.HostFacts(host), catalogue.ClusterFacts())
    return issue_key_pair(AUTHORITY, content, now=issued).certificate_pem


def revocations(time="2026-11-01T12:00:00Z"):
    metadata = {"namespace": revoked_nodes.NAMESPACE, "name": revoked_nodes.NAME}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"a": time}}


async def is_accepted(pem, *objects):
    authenticator = Authenticator(
        FakeObjects(*objects), client_authorities=[AUTHORITY.certificate], clock=REINSTALLED.timestamp
    )
    der = x509.load_pem_x509_certificate(pem).public_bytes(Encoding.DER)
    user = await authenticator.authenticate(CIMultiDict(), der)
    assert authenticator.cached_user(None, der) == user
    return user is not None


@pytest.mark.parametrize("name", ["kubelet-client", "kube-proxy", "cluster-dns", "cluster-ingress"])
async def test_only_the_earlier_certificates_of_that_node_are_rejected(name):
    assert await is_accepted(certificate(name, "a", BEFORE))
    assert not await is_accepted(certificate(name, "a", BEFORE), revocations())
    assert await is_accepted(certificate(name, "a", REINSTALLED), revocations())
    assert await is_accepted(certificate(name, "b", BEFORE), revocations())
    assert not await is_accepted(certificate(name, "a", REINSTALLED), revocations("yesterday"))


def test_a_revoked_certificate_cannot_be_renewed_after_it_has_expired():
    labels = {vouching.LABEL: vouching.address_label("192.0.2.1")}
    metadata = {"name": "a", "labels": labels, "creationTimestamp": "2026-11-01T12:00:00Z"}
    node = {"apiVersion": "v1", "kind": "Node", "metadata": metadata}
    binding = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": GROUP}}
    identify = returning_nodes(None, FakeObjects(node, binding, revocations())).identify

    assert identify(inspect_certificate(certificate("kubelet-client", "a", REINSTALLED)))
    with pytest.raises(ProofError, match="earlier installation"):
        identify(inspect_certificate(certificate("kubelet-client", "a", BEFORE)))
