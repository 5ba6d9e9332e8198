"""Certificate expiry, and which certificates are due for renewal."""

import datetime as dt
import pathlib

import pytest

from inventory.sources.nspawn import local_cluster
from provisioner.actions.certs.status import advice, lines, read_certificates, require_valid_authorities
from provisioner.errors import ProvisionError
from provisioner.operation_record import Stage
from provisioner.phases import ca_generations as rotation
from provisioner.phases.issue_certificates import issue_certificates, pending_certificates
from provisioner.phases.served_certificates import record_served_certificates
from provisioner.state import ClusterHome

SPEC = local_cluster("dev", 3, "10.89.0.0/24", "/key")
MADE = dt.datetime(2026, 3, 1, tzinfo=dt.UTC)


def test_every_certificate_is_listed_with_its_days_left(tmp_path: pathlib.Path) -> None:
    count = issue_certificates(SPEC, tmp_path, MADE)
    certificates = read_certificates(SPEC, tmp_path, MADE)
    assert len(certificates) == count + 3
    assert {certificate.host for certificate in certificates} == {"", "dev-1", "dev-2", "dev-3"}
    assert not any(certificate.due for certificate in certificates)
    assert all(89 <= (certificate.days_left or 0) <= 91 for certificate in certificates if certificate.host)


def test_leaves_are_due_in_the_last_third_of_their_life(tmp_path: pathlib.Path) -> None:
    issue_certificates(SPEC, tmp_path, MADE)
    assert not any(certificate.due for certificate in read_certificates(SPEC, tmp_path, MADE + dt.timedelta(days=59)))
    late = read_certificates(SPEC, tmp_path, MADE + dt.timedelta(days=61))
    assert all(certificate.due for certificate in late if certificate.host)
    assert not any(certificate.due for certificate in late if certificate.name.endswith("ca"))


def test_missing_corrupt_and_expired_certificates_are_reported(tmp_path: pathlib.Path) -> None:
    issue_certificates(SPEC, tmp_path, MADE)
    (tmp_path / "hosts" / "dev-2" / "apiserver-kubelet-client.crt").unlink(missing_ok=True)
    (tmp_path / "hosts" / "dev-1" / "apiserver.crt").write_text("nonsense")
    (tmp_path / "hosts" / "dev-3" / "kubelet-client.crt").unlink()
    text = "\n".join(lines(read_certificates(SPEC, tmp_path, MADE + dt.timedelta(days=120))))
    assert "expired" in text
    assert "missing" in text
    assert sum(certificate.days_left is None for certificate in read_certificates(SPEC, tmp_path, MADE)) == 2


def test_rotation_reissues_leaves_and_keeps_cas(tmp_path: pathlib.Path) -> None:
    issue_certificates(SPEC, tmp_path, MADE)
    cas = {path: path.read_bytes() for path in tmp_path.rglob("*ca.*")}
    before = {path: path.read_bytes() for path in tmp_path.rglob("*.crt") if path not in cas}
    assert issue_certificates(SPEC, tmp_path, MADE + dt.timedelta(days=1), renew_all=True) == len(before)
    assert all(path.read_bytes() == content for path, content in cas.items())
    assert all(path.read_bytes() != content for path, content in before.items())


def test_certificates_that_expire_soon_are_reported_with_advice(tmp_path: pathlib.Path) -> None:
    issue_certificates(SPEC, tmp_path, MADE)
    assert advice(read_certificates(SPEC, tmp_path, MADE), ClusterHome(tmp_path, "dev")) == ""
    assert pending_certificates(SPEC, tmp_path, MADE) == []
    soon = read_certificates(SPEC, tmp_path, MADE + dt.timedelta(days=80))
    assert all(certificate.expires_soon for certificate in soon if certificate.host)
    assert "expires soon" in "\n".join(lines(soon))
    assert "certs rotate --due dev" in advice(soon, ClusterHome(tmp_path, "dev"))
    assert (
        len(pending_certificates(SPEC, tmp_path, MADE + dt.timedelta(days=80)))
        == sum(bool(certificate.host) for certificate in soon) + 1
    )


def test_ca_that_expires_before_a_new_leaf_is_due_for_rotation(tmp_path: pathlib.Path) -> None:
    issue_certificates(SPEC, tmp_path, MADE)
    assert "certs rotate-ca dev" in advice(
        read_certificates(SPEC, tmp_path, MADE + dt.timedelta(days=3600)), ClusterHome(tmp_path, "dev")
    )


def test_both_ca_generations_are_listed_during_a_rotation(tmp_path: pathlib.Path) -> None:
    home = ClusterHome(tmp_path, "dev")
    issue_certificates(SPEC, home.pki, MADE)
    rotation.begin(SPEC, home, MADE)
    rotation.settle(home.pki, Stage.TRUST)
    names = [certificate.name for certificate in read_certificates(SPEC, home.pki, MADE)]
    assert names[:2] == ["ca", "ca, trusted too"]


@pytest.mark.parametrize(("days", "problem"), [(4000, "has expired"), (-1, "is not yet valid")])
def test_invalid_ca_is_rejected_before_anything_is_issued(tmp_path: pathlib.Path, days: int, problem: str) -> None:
    home = ClusterHome(tmp_path, "dev")
    issue_certificates(SPEC, home.pki, MADE)
    with pytest.raises(ProvisionError, match=rf"etcd-ca, front-proxy-ca {problem}.*rotate-ca dev"):
        require_valid_authorities(home, MADE + dt.timedelta(days=days))


def test_certificates_from_a_clock_that_was_ahead_are_due(tmp_path: pathlib.Path) -> None:
    issue_certificates(SPEC, tmp_path, MADE)
    served = {"/etc/kubernetes/pki/apiserver.crt": (tmp_path / "hosts/dev-1/apiserver.crt").read_text()}
    count = issue_certificates(SPEC, tmp_path, MADE + dt.timedelta(days=70))
    record_served_certificates(tmp_path, "dev-1", served)  # this one was not installed yet

    statuses = read_certificates(SPEC, tmp_path, MADE)

    assert [(entry.why, entry.due) for entry in statuses if entry.is_invalid] == [("not yet valid", True)] * (count - 1)
    assert "certs rotate --due dev" in advice(statuses, ClusterHome(tmp_path, "dev"))
    assert issue_certificates(SPEC, tmp_path, MADE) == count


def test_missing_certificate_counts_as_expired(tmp_path: pathlib.Path) -> None:
    issue_certificates(SPEC, tmp_path, MADE)
    (tmp_path / "hosts" / "dev-3" / "kubelet-client.crt").unlink()
    certificates = read_certificates(SPEC, tmp_path, MADE)
    assert [(entry.host, entry.why) for entry in certificates if entry.is_invalid] == [("dev-3", "missing")]
