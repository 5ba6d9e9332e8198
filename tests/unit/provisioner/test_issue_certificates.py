"""Each certificate is issued once, and reissued only when necessary."""

import dataclasses
import datetime as dt
import hashlib
import pathlib
import stat

import pytest

from cluster.pki.authority import load_authority
from cluster.pki.inspect import inspect_certificate
from cluster.pki.issue import issue_key_pair
from cluster.pki.renew_on_host import renew_due
from cluster.pki.revoke import revoked_serials
from cluster.store import encryption_config
from inventory.model import ClusterSpec, ControlPlaneSettings, FederationSettings, Role
from inventory.sources.nspawn import local_cluster
from provisioner.actions.status.model import HostStatus
from provisioner.actions.status.read import add_certificate_status
from provisioner.errors import ProvisionError
from provisioner.facts.host_facts import HostFacts
from provisioner.phases.issue_certificates import (
    ensure_installable,
    host_files,
    hosts_with_certificates,
    issue_certificates,
    pending_certificates,
)
from provisioner.phases.revoke_certificates import LIST, revoke_host
from provisioner.phases.served_certificates import record_served_certificates

NOW = dt.datetime(2026, 5, 1, tzinfo=dt.UTC)


@pytest.fixture
def spec() -> ClusterSpec:
    return local_cluster("dev", 2, "10.89.0.0/24", "/key")


def test_pending_certificates_match_those_issued(spec: ClusterSpec, tmp_path: pathlib.Path) -> None:
    pending = [text for text in pending_certificates(spec, tmp_path, NOW) if text.startswith("issue ")]

    assert issue_certificates(spec, tmp_path, NOW) == len(pending)
    assert pending_certificates(spec, tmp_path, NOW) == []
    assert issue_certificates(spec, tmp_path, NOW) == 0


def test_a_new_host_lacks_certificates_and_the_others_do_not(spec: ClusterSpec, tmp_path: pathlib.Path) -> None:
    assert hosts_with_certificates(spec, tmp_path, NOW) == set()
    issue_certificates(spec, tmp_path, NOW)
    larger = local_cluster("dev", 3, "10.89.0.0/24", "/key", masters=1, etcd_members=1)

    assert hosts_with_certificates(larger, tmp_path, NOW) == {"dev-1", "dev-2"}


def test_keys_are_readable_only_by_the_owner(spec: ClusterSpec, tmp_path: pathlib.Path) -> None:
    issue_certificates(spec, tmp_path, NOW)

    keys = list(tmp_path.rglob("*.key"))
    assert len(keys) > 10
    assert {stat.S_IMODE(key.stat().st_mode) for key in keys} == {0o600}


def test_every_file_of_a_host_exists_and_workers_get_no_ca_key(spec: ClusterSpec, tmp_path: pathlib.Path) -> None:
    issue_certificates(spec, tmp_path, NOW)

    master, worker = (host_files(host, tmp_path) for host in spec.hosts)

    assert all(pathlib.Path(source).exists() for source in (*master.values(), *worker.values()))
    assert {"ca.key", "sa.key", "etcd/server.key"} <= master.keys()
    assert not {"ca.key", "sa.key", "etcd/ca.key", "front-proxy-ca.key"} & worker.keys()
    assert "etcd/ca.key" not in master


def test_secret_encryption_key_is_created_once_and_sent_only_to_masters(
    spec: ClusterSpec, tmp_path: pathlib.Path
) -> None:
    issue_certificates(spec, tmp_path, NOW)
    file = tmp_path / "encryption.yaml"
    content = file.read_bytes()

    assert set(encryption_config.load(content, str(file))) == {"secrets"}
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    master, worker = (host_files(host, tmp_path) for host in spec.hosts)
    assert (master["encryption.yaml"], "encryption.yaml" in worker) == (str(file), False)
    issue_certificates(spec, tmp_path, NOW)
    assert file.read_bytes() == content


def test_old_certificates_are_renewed_and_cas_stay(spec: ClusterSpec, tmp_path: pathlib.Path) -> None:
    issue_certificates(spec, tmp_path, NOW)
    authority = (tmp_path / "ca.crt").read_bytes()

    later = NOW + dt.timedelta(days=70)

    assert "20.0 days are left" in " ".join(pending_certificates(spec, tmp_path, later))
    assert issue_certificates(spec, tmp_path, later) > 10
    assert (tmp_path / "ca.crt").read_bytes() == authority


def test_new_api_name_reissues_only_the_apiserver_certificate(spec: ClusterSpec, tmp_path: pathlib.Path) -> None:
    issue_certificates(spec, tmp_path, NOW)
    named = dataclasses.replace(spec, control_plane=ControlPlaneSettings(extra_names=("api.example.com",)))

    (pending,) = pending_certificates(named, tmp_path, NOW)

    assert pending.startswith("issue apiserver for dev-1: its names are")


def test_key_without_its_certificate_is_reissued(spec: ClusterSpec, tmp_path: pathlib.Path) -> None:
    issue_certificates(spec, tmp_path, NOW)
    (tmp_path / "hosts/dev-2/kube-proxy.crt").unlink()

    assert issue_certificates(spec, tmp_path, NOW) == 1


def test_federation_hosts_get_their_files_and_only_the_agent_signing_ca_key(tmp_path: pathlib.Path) -> None:
    federation = local_cluster("prod", 3, "10.89.0.0/24", "/key", federation=FederationSettings(zone="fed.example.com"))
    issue_certificates(federation, tmp_path, NOW)
    assert pending_certificates(federation, tmp_path, NOW) == []

    files = host_files(federation.hosts[0], tmp_path)

    assert all(pathlib.Path(source).exists() for source in files.values())
    assert {"encryption.yaml", "sa.key", "etcd/ca.crt", "federation-dns.key", "ca.key"} <= files.keys()
    assert not {"etcd/ca.key", "front-proxy-ca.key"} & files.keys()
    assert inspect_certificate((tmp_path / "ca.crt").read_bytes()).content.common_name == "federation prod ca"


def renewed_on(host: str, pki: pathlib.Path, now: dt.datetime) -> dict[str, str]:
    """Return the report of a host that has renewed its kubelet certificate."""
    authority = load_authority((pki / "ca.crt").read_bytes(), (pki / "ca.key").read_bytes())
    content = inspect_certificate((pki / "hosts" / host / "kubelet-client.crt").read_bytes()).content
    pair = issue_key_pair(authority, content, now=now)
    return {"/etc/kubernetes/pki/kubelet-client.crt": pair.certificate_pem.decode()}


def test_certificate_renewed_by_a_host_is_not_reissued(spec: ClusterSpec, tmp_path: pathlib.Path) -> None:
    issue_certificates(spec, tmp_path, NOW)
    later = NOW + dt.timedelta(days=61)
    due = "issue kubelet-client for dev-2: 29.0 days are left"
    assert due in pending_certificates(spec, tmp_path, later)

    record_served_certificates(tmp_path, "dev-2", renewed_on("dev-2", tmp_path, NOW + dt.timedelta(days=57)))

    assert due not in pending_certificates(spec, tmp_path, later)
    assert "issue kube-proxy for dev-2: 29.0 days are left" in pending_certificates(spec, tmp_path, later)


def test_recreated_host_gets_a_new_certificate(spec: ClusterSpec, tmp_path: pathlib.Path) -> None:
    issue_certificates(spec, tmp_path, NOW)
    later = NOW + dt.timedelta(days=100)
    record_served_certificates(tmp_path, "dev-2", renewed_on("dev-2", tmp_path, NOW + dt.timedelta(days=57)))

    record_served_certificates(tmp_path, "dev-2", {})

    assert any(
        text.startswith("issue kubelet-client for dev-2") for text in pending_certificates(spec, tmp_path, later)
    )


def test_mismatched_pair_on_a_host_is_reissued(spec: ClusterSpec, tmp_path: pathlib.Path) -> None:
    issue_certificates(spec, tmp_path, NOW)
    record_served_certificates(tmp_path, "dev-2", {"/etc/kubernetes/pki/kubelet-client.crt": ""})

    assert pending_certificates(spec, tmp_path, NOW) == [
        "issue kubelet-client for dev-2: the existing certificate does not match its key"
    ]
    assert issue_certificates(spec, tmp_path, NOW) == 1
    assert pending_certificates(spec, tmp_path, NOW) == []


def test_status_lists_overdue_certificates(spec: ClusterSpec, tmp_path: pathlib.Path) -> None:
    issue_certificates(spec, tmp_path, NOW)
    record_served_certificates(tmp_path, "dev-2", renewed_on("dev-2", tmp_path, NOW + dt.timedelta(days=57)))
    status = HostStatus("dev-2", "10.89.0.12", ["node"], "running")

    add_certificate_status(status, tmp_path / "hosts" / "dev-2", NOW + dt.timedelta(days=80))

    assert status.certificates_days_left == 10
    assert "certificate kube-proxy was not renewed, 10 days are left" in status.not_renewed
    assert not any("kubelet-client" in text for text in status.not_renewed)


@pytest.mark.parametrize("roles", [{Role.ETCD}, {Role.CONTROL_PLANE}, {Role.FEDERATION}, {Role.FEDERATION, Role.ETCD}])
def test_host_without_a_kubelet_renews_all_its_certificates_and_can_still_be_revoked(spec, tmp_path, roles) -> None:
    host, pki, installed = dataclasses.replace(spec.hosts[0], roles=frozenset(roles)), tmp_path / "a", tmp_path / "b"
    for renewal in ("operator", "cluster"):
        issue_certificates(dataclasses.replace(spec, hosts=(host,), certificate_renewal=renewal), pki, NOW)
    (installed / "etcd").mkdir(parents=True)
    for name, source in host_files(host, pki, renews_all=True).items():
        (installed / name).write_bytes(pathlib.Path(source).read_bytes())

    for day in (60, 120, 500):
        assert renew_due(installed, NOW + dt.timedelta(days=day), lambda is_expired: "")[1] == []
    revoke_host(pki, host.name, NOW)

    leaves = [inspect_certificate(path.read_bytes()) for path in installed.rglob("*.crt") if "ca.crt" not in path.name]
    assert {leaf.not_after for leaf in leaves} == {NOW + dt.timedelta(days=590)}
    assert {leaf.serial for leaf in leaves if leaf.issuer == "etcd-ca"} == revoked_serials((pki / LIST).read_bytes())
    assert not any(name.endswith("ca.key") for name in host_files(spec.hosts[1], pki, renews_all=True))


@pytest.mark.parametrize(("is_installed", "was_sent"), [(True, True), (True, False), (False, True), (False, False)])
def test_outdated_copy_is_never_sent_to_a_host(spec, tmp_path, is_installed, was_sent) -> None:
    issue_certificates(spec, tmp_path, NOW)
    copy, path = tmp_path / "hosts" / spec.hosts[0].name / "etcd/peer.crt", "/etc/kubernetes/pki/etcd/peer.crt"
    stored = copy.read_bytes()
    facts = HostFacts(
        certificates={path: "renewed by the host"} if is_installed else {},
        sent_certificates={path: hashlib.sha256(stored if was_sent else b"from a newer state").hexdigest()},
    )

    ensure_installable(spec, spec.hosts[0], facts, tmp_path, NOW + dt.timedelta(days=200))

    assert (copy.read_bytes() == stored) == (is_installed and was_sent)


@pytest.mark.parametrize("earlier_address", ["", "10.89.0.99"])
def test_a_host_that_takes_over_a_service_gets_valid_certificates_for_it(spec, tmp_path, earlier_address) -> None:
    issue_certificates(spec, tmp_path, NOW)
    host = dataclasses.replace(spec.hosts[0], monitors=True)
    if earlier_address:  # it ran the service before
        moved = dataclasses.replace(host, address=earlier_address)
        issue_certificates(dataclasses.replace(spec, hosts=(moved,)), tmp_path, NOW)
        issue_certificates(spec, tmp_path, NOW)
    spec = dataclasses.replace(spec, hosts=(host, *spec.hosts[1:]))
    assert pending_certificates(spec, tmp_path, NOW)

    ensure_installable(spec, host, HostFacts(), tmp_path, NOW)

    assert pending_certificates(spec, tmp_path, NOW) == []


def test_ca_whose_key_is_stored_elsewhere_is_not_replaced(spec, tmp_path) -> None:
    issue_certificates(spec, tmp_path, NOW)
    (tmp_path / "etcd/ca.key").unlink()

    with pytest.raises(ProvisionError, match="cannot sign with CA etcd-ca"):
        issue_certificates(dataclasses.replace(spec, quorum_formed=True), tmp_path, NOW)
