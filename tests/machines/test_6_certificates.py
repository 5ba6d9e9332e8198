"""Certificate status, and renewal of all certificates without downtime or restarts."""

import json
import re

from tests.machines.conftest import NAME, Operator, on_host
from tests.machines.short_lived import expire_kubeconfigs, overdue, put


def test_status_lists_every_certificate(cluster: Operator) -> None:
    done = cluster.provision("certs", "status", NAME, "--json")

    certificates = [json.loads(line) for line in done.out.splitlines()]
    assert done.code == 0, done.err
    assert len({certificate["host"] for certificate in certificates}) == 6
    assert not any(certificate["due"] for certificate in certificates)


def test_master_renews_the_certificates_of_all_cas_and_a_command_renews_the_kubeconfig(cluster: Operator) -> None:
    pki = cluster.home / "clusters" / NAME / "pki"
    aged = overdue(pki, pki / "hosts" / f"{NAME}-1")
    own = {path: pem for path, pem in aged.items() if path.startswith(("apiserver", "etcd/", "front-proxy"))}
    owners = "cd /etc/kubernetes/pki && stat -c %U:%a etcd/ca.key front-proxy-ca.key"
    output = on_host(cluster, 1, f"{put(own)}\nsystemctl restart renew-certificates.service && {owners}")
    expire_kubeconfigs(pki)

    done = cluster.provision("certs", "status", NAME, "--json")

    certificates = [json.loads(line) for line in done.out.splitlines()]
    assert min(certificate["days_left"] for certificate in certificates) > 80
    assert [certificate["name"] for certificate in certificates if certificate["renewal"] == "operator"] == ["admin"]
    assert output.split() == ["hanse-ca:600"] * 2
    assert "Nothing to do" in cluster.provision("cluster", NAME).out
    cluster.kubectl("get", "nodes")


def test_rotate_renews_all_certificates_without_restarts(cluster: Operator) -> None:
    pki = cluster.home / "clusters" / NAME / "pki"
    before = {path: path.read_bytes() for path in pki.rglob("*.crt")}

    plan = json.loads(cluster.provision("certs", "rotate", NAME, "--dry-run", "--json").out.splitlines()[-1])
    done = cluster.provision("certs", "rotate", NAME, f"--plan={plan['digest']}")

    assert done.code == 0, done.err + done.out
    assert not re.search("restart", done.err + done.out), done.err + done.out
    changed = {path.name for path, content in before.items() if path.read_bytes() != content}
    assert "apiserver.crt" in changed
    assert "ca.crt" not in changed
    assert cluster.provision("status", NAME, "--hosts").code == 0
    assert "Nothing to do" in cluster.provision("cluster", NAME).out
    cluster.kubectl("get", "nodes")


def test_hosts_reject_the_old_ssh_key_after_its_rotation(cluster: Operator) -> None:
    public = cluster.home / "clusters" / NAME / "ssh/id_ed25519.pub"
    old = public.read_text()

    done = cluster.provision("nodes", "rotate-key", NAME)

    assert done.code == 0, done.err
    assert on_host(cluster, 2, "cat /root/.ssh/authorized_keys").split() == public.read_text().split() != old.split()


def test_ca_rotation_plan_and_secret_key_status(cluster: Operator) -> None:
    planned = cluster.provision("certs", "rotate-ca", NAME, "--dry-run")
    assert planned.code == 0, planned.err
    assert planned.out.count("restart the etcd member") == 6
    sealed = cluster.provision("etcd", "status", NAME, "--encryption", "--json")
    assert sealed.code == 0, sealed.err
    assert json.loads(sealed.out.splitlines()[-1])["keys"] == ["key1"]
