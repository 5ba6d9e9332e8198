"""Replace certificates, CAs and keys that are compromised or have expired."""

import base64
import datetime as dt
import json
import pathlib
import re
from collections.abc import Iterator

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes

from cluster.pki.authority import Authority, load_authority
from cluster.pki.issue import CertificateContent, Usage, issue_key_pair
from tests.machines.conftest import BIN, ETCDCTL, NAME, Done, Operator, long_run, on_host, run, run_runbook
from tests.machines.short_lived import authority_of, put, renewed
from tests.waiting import eventually

TIMER = "[ ! -e /etc/systemd/system/renew-certificates.timer ] || systemctl {} renew-certificates.timer"
HOSTS = 5


def pki_of(cluster: Operator) -> pathlib.Path:
    return cluster.home / "clusters" / NAME / "pki"


def answers(cluster: Operator) -> Done:
    return cluster.try_kubectl("get", "--raw", "/readyz", "--request-timeout=3s")


@pytest.fixture
def secrets(cluster: Operator) -> Iterator[str]:
    cluster.kubectl("create", "namespace", "sealed")
    items = [
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": f"s{n}", "namespace": "sealed"},
         "stringData": {"word": f"open-{n}"}}
        for n in range(40)
    ]  # fmt: skip
    cluster.kubectl("create", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    yield "sealed"
    cluster.kubectl("delete", "namespace", "sealed", "--timeout=60s")


def heads(cluster: Operator) -> set[str]:
    """Return the keys that encrypt the Secrets in etcd, read with etcdctl on a member."""
    every = f"{ETCDCTL} get --prefix /registry/secrets/ --print-value-only"
    return set(on_host(cluster, 1, f"{every} | grep -a -o 'k8s:enc:[a-z]*:v1:[a-z0-9]*:' | sort -u").split())


@long_run
def test_secret_encryption_key_is_rotated(cluster: Operator, secrets: str) -> None:
    before = heads(cluster)
    killed = run(
        [str(BIN / "provision"), "secrets", "rotate-key", NAME],
        env={**cluster.env, "PROVISION_FAILPOINT": "begun rewrite=kill"},
    )
    assert killed.code == -9
    cluster.kubectl("create", "secret", "generic", "late", "-n", secrets, "--from-literal=word=late")
    assert len(heads(cluster)) == 2

    done = run_runbook(cluster, "encryption_key_rotation")

    assert done.code == 0, done.err + done.out
    assert len(heads(cluster)) == 1
    assert not heads(cluster) & before
    assert base64.b64decode(cluster.get("secret", "s7", "-n", secrets)["data"]["word"]) == b"open-7"
    assert cluster.provision("secrets", "rotate-key", NAME, "--rollback").code == 2
    assert "Nothing to do" in cluster.provision("cluster", NAME).out


@long_run
def test_ca_rotation_invalidates_a_stolen_ca_key(cluster: Operator, tmp_path: pathlib.Path) -> None:
    stolen = {name: on_host(cluster, 1, f"cat /etc/kubernetes/pki/{name}").encode() for name in ("ca.crt", "ca.key")}
    thief = issue_key_pair(
        load_authority(stolen["ca.crt"], stolen["ca.key"]),
        CertificateContent("intruder", ("system:masters",), usages=(Usage.CLIENT,)), now=dt.datetime.now(dt.UTC),
    )  # fmt: skip
    (tmp_path / "thief.crt").write_bytes(thief.certificate_pem)
    (tmp_path / "thief.key").write_bytes(thief.key_pem)
    as_thief = (f"--client-certificate={tmp_path}/thief.crt", f"--client-key={tmp_path}/thief.key")
    assert cluster.try_kubectl("get", "secrets", "-A", *as_thief).code == 0

    done = run_runbook(cluster, "ca_rotation")

    assert done.code == 0, done.err + done.out
    assert cluster.try_kubectl("get", "secrets", "-A", *as_thief).code != 0
    assert len(x509.load_pem_x509_certificates((pki_of(cluster) / "ca.crt").read_bytes())) == 1
    assert cluster.provision("verify", NAME).code == 0
    # Either Pods still have tokens signed with the old key, or the rotation finishes.
    ended = cluster.provision("certs", "rotate-ca", NAME)
    assert ended.code == 0 or "Kubelets renew tokens" in ended.err
    assert cluster.provision("certs", "rotate-ca", NAME, "--rollback").code in (0, 2)
    cluster.provision("certs", "rotate-ca", NAME)


@long_run
def test_every_certificate_has_expired(cluster: Operator) -> None:
    pki, now = pki_of(cluster), dt.datetime.now(dt.UTC)
    short = dt.timedelta(seconds=30)
    scripts = {number: put(renewed(pki, pki / "hosts" / f"{NAME}-{number}", now, short)) for number in range(1, 6)}
    addresses = {number: _address(cluster, number) for number in scripts}
    renewed(pki, pki, now, short)
    for number, script in scripts.items():
        _at(cluster, addresses[number], f"{TIMER.format('stop')}\n{script}")
    eventually(lambda: answers(cluster).code != 0, "the API refuses", timeout=90)
    reported = cluster.provision("certs", "status", NAME)
    assert reported.code == 1
    assert "certs rotate --due" in reported.err

    done = run_runbook(cluster, "certificate_expired")

    assert done.code == 0, done.err + done.out
    assert cluster.provision("status", NAME, "--hosts").code == 0
    for address in addresses.values():
        _at(cluster, address, TIMER.format("start"))


@long_run
def test_a_ca_has_expired(cluster: Operator) -> None:
    pki = pki_of(cluster)
    addresses = {number: _address(cluster, number) for number in range(1, HOSTS + 1)}
    ending = _ending(authority_of(pki), seconds=20)
    (pki / "ca.crt").write_bytes(ending)
    for address in addresses.values():
        _at(cluster, address, put({"ca.crt": ending}))
    eventually(lambda: answers(cluster).code != 0, "the API refuses", timeout=90)
    assert "rotate-ca" in cluster.provision("certs", "status", NAME).err
    rejected = cluster.provision("certs", "rotate", NAME)
    assert rejected.code == 1
    assert re.search(r"CA ca has expired.*rotate-ca", rejected.err)

    done = run_runbook(cluster, "certificate_expired")

    assert done.code == 0, done.err + done.out
    assert cluster.provision("verify", NAME).code == 0


def _ending(authority: Authority, *, seconds: float) -> bytes:
    """Return the same CA, with the same key, expiring after `seconds`."""
    old, now = authority.certificate, dt.datetime.now(dt.UTC)
    builder = x509.CertificateBuilder().subject_name(old.subject).issuer_name(old.subject)
    builder = builder.public_key(old.public_key()).serial_number(x509.random_serial_number())
    builder = builder.not_valid_before(old.not_valid_before_utc).not_valid_after(now + dt.timedelta(seconds=seconds))
    for extension in old.extensions:
        builder = builder.add_extension(extension.value, critical=extension.critical)
    return Authority(builder.sign(authority.key, hashes.SHA256()), authority.key).certificate_pem


def _address(cluster: Operator, number: int) -> str:
    node = cluster.get("node", f"{NAME}-{number}")
    [address] = [entry["address"] for entry in node["status"]["addresses"] if entry["type"] == "InternalIP"]
    return str(address)


def _at(cluster: Operator, address: str, script: str) -> None:
    """Run a script on a host by address, because the API may be down."""
    home = cluster.home / "clusters" / NAME
    argv = ["ssh", "-i", str(home / "ssh" / "id_ed25519"), f"-oUserKnownHostsFile={home / 'known_hosts'}"]
    done = run([*argv, f"root@{address}", "sh", "-es"], stdin=script, timeout=60)
    assert done.code == 0, done.err
