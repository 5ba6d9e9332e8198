"""Existing hosts get new addresses and new disks. Uses its own cluster of three masters and a worker."""

import asyncio
import contextlib
import dataclasses
import itertools
import json
import shutil

import pytest

from provisioner.execution import failpoints
from tests.machines.conftest import ETCDCTL, WEB, Kubectl, Operator, address_of, long_run, run, run_runbook
from tests.machines.separate_operators import new_operators, plain_hosts
from tests.waiting import eventually

pytestmark = long_run
MASTER, WORKER = ["control_plane", "etcd", "node"], ["node"]


class Site:
    """The machines, numbered from 0, and their operator."""

    def __init__(self, person, hosts, roles):
        self.person, self.hosts, self.name, self._roles = person, hosts, person.cluster, roles
        self.inventory = person.home / "inventory.yaml"
        self.settings = {"ssh": {"key": str(hosts.home.ssh_key)}, "monitoring": True}
        self._unused = itertools.count(100)
        self.write_inventory()

    def host(self, number):
        return self.hosts.spec.hosts[number]

    def unused_address(self):
        return f"{self.host(0).address.rpartition('.')[0]}.{next(self._unused)}"

    def write_inventory(self):
        pairs = zip(self.hosts.spec.hosts, self._roles, strict=True)
        listed = [{"name": host.name, "address": host.address, "roles": roles} for host, roles in pairs]
        self.inventory.write_text(json.dumps({**self.settings, "hosts": listed}))

    def boot(self, addresses):
        """Cut the power of these machines, boot them with these addresses, and correct the inventory."""
        hosts = self.hosts
        for number in addresses:
            hosts.machines.kill(self.host(number).name)
        changed = [dataclasses.replace(h, address=addresses.get(n, h.address)) for n, h in enumerate(hosts.spec.hosts)]
        hosts.spec = dataclasses.replace(hosts.spec, hosts=tuple(changed))
        asyncio.run(hosts.machines.create([self.host(number) for number in addresses], print))
        for number in addresses:
            ssh, *options = hosts.ssh(number)
            eventually(lambda: run([ssh, "-oConnectTimeout=2", *options, "true"]).code == 0, "sshd runs")  # noqa: B023
        self.write_inventory()

    def reinstall(self, number, address, folder):
        """Return a copy of the old disk's certificates."""
        old = shutil.copytree(self.hosts.root(number) / "etc/kubernetes/pki", folder / f"pki-{number}")
        asyncio.run(self.hosts.machines.remove([self.host(number)], print))
        self.boot({number: address})
        return old

    def fingerprint(self, number):
        return self.hosts.sh(number, "ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub").split()[1]

    def runbook(self, name, **variables):
        done = run_runbook(Operator(self.person.home, ""), name, CLUSTER=self.name, **variables)
        assert done.code == 0, done.err + done.out
        return done.err + done.out

    def status(self):
        return json.loads(self.person.try_provision("status", self.name, "--json").out.splitlines()[-1])

    def peer_urls(self, number=0):
        members = json.loads(self.hosts.sh(number, f"{ETCDCTL} member list -w json"))["members"]
        return {member["name"]: member["peerURLs"] for member in members}

    def assert_everything_has_the_addresses(self):
        hosts, person = self.hosts.spec.hosts, self.person
        masters = [host for host, roles in zip(hosts, self._roles, strict=True) if roles == MASTER]
        assert self.peer_urls() == {host.name: [host.etcd_peer_url] for host in masters}
        nodes = {node["metadata"]["name"]: address_of(node) for node in person.get("nodes")["items"]}
        assert nodes == {host.name: host.address for host in hosts}
        served = {host.address for host in masters}
        eventually(lambda: self._api_endpoints() == served, "the Service kubernetes has the masters")
        pins = (person.home / "clusters" / self.name / "known_hosts").read_text().splitlines()
        assert sorted(pin.split()[0] for pin in pins) == sorted(host.address for host in hosts)
        Kubectl(person.home / "merged-kubeconfig").kubectl("get", "--raw", "/readyz")
        eventually(self._is_healthy_and_monitored, "the cluster is healthy, and all targets are up", timeout=180)
        assert "Nothing to do" in person.provision("cluster", self.name, f"--inventory={self.inventory}")

    def _api_endpoints(self):
        return {entry["ip"] for entry in self.person.get("endpoints", "kubernetes")["subsets"][0]["addresses"]}

    def _is_healthy_and_monitored(self):
        status = self.status()
        return status["healthy"] and status["monitoring"]["targets"] and not status["monitoring"]["down"]

    def assert_pods_reach_each_other(self, first, second):
        person, names = self.person, [f"web-{next(self._unused)}" for _ in "12"]
        for name, number in zip(names, (first, second), strict=True):
            overrides = json.dumps({"spec": {"nodeName": self.host(number).name}})
            person.kubectl("run", name, f"--image={WEB}", f"--overrides={overrides}")
        person.kubectl("wait", "--for=condition=Ready", "pod", *names, "--timeout=120s")
        url = f"http://{person.get('pod', names[1])['status']['podIP']}"
        eventually(lambda: names[1] in person.try_kubectl("exec", names[0], "--", "curl", "-m3", url).out, "a response")
        person.kubectl("delete", "pod", *names, "--wait=false")


@contextlib.contextmanager
def created(operator, name, roles, *, with_ingress=False):
    with new_operators(operator, name, 1, {}) as [person], plain_hosts(operator, name, len(roles)) as hosts:
        site = Site(person, hosts, roles)
        if with_ingress:
            site.settings["network"] = {"load_balancer_addresses": [site.unused_address()]}
            site.write_inventory()
        person.provision("cluster", name, f"--inventory={site.inventory}", "--accept-new-host-keys")
        yield site


@pytest.fixture(scope="module")
def site(operator):
    with created(operator, "moving", [MASTER, MASTER, MASTER, WORKER]) as site:
        yield site


def test_the_only_master_moves_while_the_worker_is_down_and_is_reinstalled_around_its_data(operator, tmp_path):
    with created(operator, "single", [MASTER, WORKER], with_ingress=True) as site:
        person, master, worker = site.person, site.host(0).name, site.host(1).name
        site.boot({0: site.unused_address(), 1: site.unused_address()})
        site.hosts.machines.kill(worker)

        person.provision("cluster", site.name, f"--inventory={site.inventory}", f"--without={worker}")
        person.kubectl("create", "configmap", "last-write")
        site.boot({1: site.host(1).address})
        site.runbook("new_address", INVENTORY=str(site.inventory))
        site.assert_everything_has_the_addresses()

        site.hosts.machines.kill(master)
        disk = site.hosts.root(0).with_name("etcd")
        kept = shutil.copytree(disk, tmp_path / "etcd")  # the copy belongs to another user, as after a reinstallation
        site.reinstall(0, site.host(0).address, tmp_path)
        shutil.copytree(kept, disk, dirs_exist_ok=True)
        person.provision("nodes", "accept-key", site.name, master, f"--fingerprint={site.fingerprint(0)}")
        assert site.status()["advice"][0]["command"] == f"provision cluster {site.name}"
        person.provision("cluster", site.name)

        person.kubectl("get", "configmap", "last-write")
        site.assert_everything_has_the_addresses()
        site.assert_pods_reach_each_other(0, 1)


def test_two_masters_that_moved_in_turn_keep_writing_without_the_third(site):
    for number in (2, 1):
        site.boot({number: site.unused_address()})
        site.runbook("new_address", INVENTORY=str(site.inventory))
    site.assert_everything_has_the_addresses()

    site.hosts.machines.kill(site.host(0).name)

    write = (f"--server={site.host(1).api_url}", "--request-timeout=10s", "annotate", "--overwrite", "ns", "default")
    eventually(lambda: site.person.try_kubectl(*write, "written=yes").code == 0, "two masters take a write")
    site.boot({0: site.host(0).address})
    eventually(lambda: site.status()["healthy"], "the first master is back", timeout=180)


def test_old_addresses_in_etcd_are_reported_and_repaired_without_a_quorum(site):
    ids = {m["name"]: m["ID"] for m in json.loads(site.hosts.sh(0, f"{ETCDCTL} member list -w json"))["members"]}
    # The members with wrong URLs can still dial the first one, so no update causes an election while it leads.
    members = f"{ETCDCTL} --endpoints={site.host(1).etcd_client_url},{site.host(2).etcd_client_url}"
    eventually(lambda: run([*site.hosts.ssh(0), f"{members} endpoint health"]).code == 0, "all members are healthy")
    site.hosts.sh(0, f"{members} move-leader {ids[site.host(0).name]:x}")
    for name in (site.host(1).name, site.host(2).name):  # as releases that did not update the list have left it
        site.hosts.sh(0, f"{ETCDCTL} member update {ids[name]:x} --peer-urls=https://{site.unused_address()}:2380")
    status = site.status()
    assert not status["healthy"]
    assert sorted(each["name"] for each in status["member_mismatches"]) == [site.host(1).name, site.host(2).name]

    site.hosts.machines.kill(site.host(0).name)

    assert f"provision etcd repair {site.name}" in [advice["command"] for advice in site.status()["advice"]]
    site.person.provision("etcd", "repair", site.name)
    assert site.peer_urls(1) == {site.host(number).name: [site.host(number).etcd_peer_url] for number in range(3)}
    site.boot({0: site.host(0).address})
    eventually(lambda: site.status()["healthy"], "the first master is back", timeout=180)


def test_all_hosts_move_together_and_an_interrupted_run_resumes(site):
    person = site.person
    person.kubectl("create", "configmap", "last-write")
    site.boot({0: site.host(1).address, 1: site.host(0).address, 2: site.unused_address(), 3: site.unused_address()})

    kill = {failpoints.VARIABLE: f"etcd has a new peer URL for {site.host(0).name}=kill"}
    killed = person.try_provision("cluster", site.name, f"--inventory={site.inventory}", **kill)
    assert killed.code == -9, killed.err + killed.out
    site.runbook("new_address", INVENTORY=str(site.inventory))

    person.kubectl("get", "configmap", "last-write")
    site.assert_everything_has_the_addresses()
    site.assert_pods_reach_each_other(0, 3)


def etcd_accepts(site, pki):
    files = [f"--cacert={pki}/etcd/ca.crt", f"--cert={pki}/apiserver-etcd-client.crt"]
    files.append(f"--key={pki}/apiserver-etcd-client.key")
    for name in ("etcd/ca.crt", "apiserver-etcd-client.crt", "apiserver-etcd-client.key"):
        (target := site.hosts.root(0) / str(pki / name).lstrip("/")).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(pki / name, target)
    command = f"/opt/hanse/current/bin/etcdctl {' '.join(files)} endpoint health --endpoints"
    return [run([*site.hosts.ssh(0), f"{command} {site.host(n).etcd_client_url}"]).code == 0 for n in range(3)]


def api_accepts(site, pki):
    """Return whether any API server accepts the certificate of any of the node's services."""

    def accepts(number, service):
        options = [f"--server={site.host(number).api_url}", f"--certificate-authority={pki}/ca.crt"]
        options += [f"--client-certificate={pki}/{service}.crt", f"--client-key={pki}/{service}.key"]
        done = Kubectl(pki / "none").try_kubectl(*options, "get", "--raw", "/version")
        assert done.code == 0 or "logged in" in done.err, done.err
        return done.code == 0

    (pki / "none").touch()
    services = ("kubelet-client", "kube-proxy", "cluster-dns")
    return any(accepts(number, service) for number in range(3) for service in services)


def test_a_reinstalled_master_returns_under_its_name(site, tmp_path):
    name = site.host(2).name
    assert etcd_accepts(site, shutil.copytree(site.hosts.root(2) / "etc/kubernetes/pki", tmp_path / "a")) == [True] * 3
    old = site.reinstall(2, site.host(2).address, tmp_path)
    refused = site.person.try_provision("nodes", "replace", site.name, name, "--dead")
    assert f"nodes accept-key {site.name} {name} --fingerprint" in " ".join(refused.err.split())

    output = site.runbook("reinstalled_master", NODE=name, FINGERPRINT=site.fingerprint(2))

    assert "certs rotate-ca" in output
    assert etcd_accepts(site, old) == [False] * 3
    assert not api_accepts(site, old)
    site.assert_everything_has_the_addresses()


def test_a_reinstalled_worker_returns_at_another_address(site, tmp_path):
    old = site.reinstall(3, site.unused_address(), tmp_path)
    assert api_accepts(site, old)

    options = (f"--inventory={site.inventory}", "--accept-new-host-keys")
    done = site.person.try_provision("nodes", "replace", site.name, site.host(3).name, *options)

    assert done.code == 0, done.err
    assert "rotate-ca" not in done.err + done.out
    assert not api_accepts(site, old)
    site.assert_everything_has_the_addresses()
    site.assert_pods_reach_each_other(0, 3)
