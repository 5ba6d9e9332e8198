"""The CA files at each stage of a rotation, and which CA signs each leaf."""

import contextlib
import datetime as dt
import pathlib
import ssl

import pytest
from cryptography import x509
from cryptography.exceptions import InvalidSignature

from cluster.pki import catalogue
from cluster.pki.authority import load_authority
from cluster.pki.service_account_key import key_ids
from cluster.pki.service_account_keys import load_verification_keys
from inventory.sources.nspawn import local_cluster
from provisioner.operation_record import CaRotation, Stage, end_operation, record_operation
from provisioner.operations.pod_credentials import PodCredentials, signed_by, with_outdated_bundle
from provisioner.phases import ca_generations as rotation
from provisioner.phases.issue_certificates import issue_certificates, leaf_files, pending_certificates
from provisioner.state import ClusterHome

SPEC = local_cluster("dev", 3, "10.89.0.0/24", "/key")
NOW = dt.datetime(2026, 3, 1, tzinfo=dt.UTC)


@pytest.fixture
def home(tmp_path: pathlib.Path) -> ClusterHome:
    return ClusterHome(tmp_path, "dev")


@pytest.fixture
def pki(home: ClusterHome) -> pathlib.Path:
    issue_certificates(SPEC, home.pki, NOW)
    rotation.begin(SPEC, home, NOW)
    return home.pki


def signer(pki: pathlib.Path, which: str) -> x509.Certificate:
    return x509.load_pem_x509_certificate(rotation.generation(pki, which, "ca.crt"))


def signed(pki: pathlib.Path) -> set[str]:
    """Return the generations of the cluster CA that signed the leaves."""
    signers = set()
    for entry, _, path in leaf_files(SPEC, pki):
        if entry.authority != "ca":
            continue
        leaf = x509.load_pem_x509_certificate(path.read_bytes())
        for which in ("old", "new"):
            with contextlib.suppress(InvalidSignature):
                leaf.verify_directly_issued_by(signer(pki, which))
                signers.add(which)
    return signers


@pytest.mark.parametrize(
    ("stage", "cas", "keys", "signs"),
    [
        (Stage.START, 1, 1, "old"),
        (Stage.TRUST, 2, 1 + 1, "old"),
        (Stage.SIGN, 2, 2, "new"),
        (Stage.DROP, 1, 2, "new"),
        (Stage.RETIRE, 1, 1, "new"),
    ],
)
def test_active_files_at_each_stage(pki: pathlib.Path, stage: Stage, cas: int, keys: int, signs: str) -> None:
    rotation.settle(pki, stage)
    issue_certificates(SPEC, pki, NOW)

    assert rotation.is_settled(pki, stage)
    for entry in catalogue.AUTHORITIES:
        bundle = (pki / f"{entry.path}.crt").read_bytes()
        assert len(x509.load_pem_x509_certificates(bundle)) == cas
        load_authority(bundle, (pki / f"{entry.path}.key").read_bytes())
    assert len(load_verification_keys((pki / "sa.pub").read_bytes())) == keys
    assert signed(pki) == {signs}
    assert pending_certificates(SPEC, pki, NOW) == []


def test_rollback_restores_the_original_files(pki: pathlib.Path) -> None:
    before = {
        path: path.read_bytes()
        for path in pki.glob("**/*ca.[ck]*")
        if path.suffix != ".crl" and rotation.FOLDER not in path.parts
    }
    for stage in (Stage.TRUST, Stage.SIGN, Stage.DROP, Stage.SIGN, Stage.TRUST, Stage.START):
        rotation.settle(pki, stage)
        issue_certificates(SPEC, pki, NOW)
        load_authority((pki / "ca.crt").read_bytes(), (pki / "ca.key").read_bytes())

    assert {path: path.read_bytes() for path in before} == before
    assert signed(pki) == {"old"}


def test_a_leaf_of_the_new_generation_is_trusted_by_the_bundle(pki: pathlib.Path) -> None:
    rotation.settle(pki, Stage.SIGN)
    context = ssl.create_default_context(cafile=str(pki / "ca.crt"))
    assert len(context.get_ca_certs()) == 2


def test_starting_twice_keeps_the_new_generation(home: ClusterHome, pki: pathlib.Path) -> None:
    key = rotation.generation(pki, "new", "ca.key")
    rotation.begin(SPEC, home, NOW)
    assert rotation.generation(pki, "new", "ca.key") == key
    assert rotation.read_rotation(home) == CaRotation(Stage.START, whole=False)
    rotation.end(home)
    assert (rotation.read_rotation(home), (pki / rotation.FOLDER).exists()) == (CaRotation(), False)


def test_generation_that_was_not_recorded_is_replaced(home: ClusterHome, pki: pathlib.Path) -> None:
    end_operation(home, CaRotation)
    (pki / rotation.FOLDER / "new" / "ca.key").unlink()

    rotation.begin(SPEC, home, NOW)

    load_authority(rotation.generation(pki, "new", "ca.crt"), rotation.generation(pki, "new", "ca.key"))


def test_interrupted_new_rotation_does_not_inherit_the_stage_of_the_last(
    home: ClusterHome, pki: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the next run would activate CAs that no host trusts."""
    record_operation(home, CaRotation(Stage.DROP))

    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(rotation, "record_operation", interrupt)
    with pytest.raises(KeyboardInterrupt):
        rotation.begin(SPEC, home, NOW, new_rotation=True)

    assert rotation.read_rotation(home) == CaRotation()


def test_nothing_of_a_generation_is_readable_by_others(pki: pathlib.Path) -> None:
    keys = list((pki / rotation.FOLDER).rglob("*.key"))
    assert len(keys) == 8
    assert {path.stat().st_mode & 0o777 for path in keys} == {0o600}


def test_only_running_pods_count_as_outdated() -> None:
    credentials = [
        PodCredentials("a", "old", "k1"),
        PodCredentials("b", "new", "k2"),
        PodCredentials("gone", "old", "k1"),
    ]
    assert with_outdated_bundle(credentials, {"a", "b"}, "new") == ["a"]
    assert signed_by(credentials, {"a", "b"}, ["k1"]) == ["a"]


def test_key_ids_match_those_of_the_apiserver(pki: pathlib.Path) -> None:
    rotation.settle(pki, Stage.TRUST)
    public = (pki / "sa.pub").read_bytes()
    assert tuple(key.key_id for key in load_verification_keys(public)) == key_ids(public)
    assert len(key_ids(public)) == 2


def test_new_rotation_starts_from_the_previous_generation(home: ClusterHome, pki: pathlib.Path) -> None:
    rotation.settle(pki, Stage.DROP)
    in_force = {name: (pki / name).read_bytes() for name in ("ca.crt", "ca.key", "sa.key", "sa.pub")}

    rotation.begin(SPEC, home, NOW, new_rotation=True)

    assert {name: (pki / name).read_bytes() for name in in_force} == in_force
    assert rotation.is_settled(pki, Stage.START)
    assert len(key_ids(rotation.generation(pki, "old", "sa.pub"))) == 2
    assert not list(pki.glob(".rotation*"))
