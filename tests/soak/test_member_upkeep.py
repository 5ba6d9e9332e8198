"""
The `provision` commands that change a cluster run against a member, while a protected application writes there.

That member, `east`, is in push mode, and its standby is in pull mode.
A new command needs a case here, or a reason in `NOT_IN_A_MEMBER` of tests/machines/commands.py.
"""

import concurrent.futures
import contextlib
import dataclasses
import json
import threading
import time

import dns.exception
import dns.message
import dns.query
import pytest

from cluster.clock import utc_now
from cluster.data.leases.federation_trust import NAMESPACE, trust_in
from cluster.machinery.timestamps import format_time
from cluster.pki.pinning import pins_of
from cluster.pki.service_account_key import key_ids
from federation.api.records.reasons import Reason
from federation.host.home import Home
from federation.membership.trust import bundle_in
from tests.bench.recovery.applications import Applications
from tests.bench.recovery.sites import EAST, NAME, WEST, Sites, note, running_sites
from tests.fakes.oci_images import layer_archive
from tests.machines.other_releases import other_release
from tests.package_layers import layer_file
from tests.soak.postgresql import IMAGE, LAYER, PROGRAMS
from tests.soak.states import data_in
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(1800)
APPLICATION, WEB_NAME = "app-0", f"web.default.{NAME}.svc.fed.example.com"
LATE = {Reason.STANDBY_BEHIND, Reason.STANDBY_COLD, Reason.BACKUP_TOO_OLD}
_SERVER = """
use IO::Socket::INET;
$SIG{TERM} = sub { exit };
$server = IO::Socket::INET->new(LocalPort => 8080, Listen => 64, ReuseAddr => 1) or die;
while (1) { close $client if $client = $server->accept }
"""


def wait_until(condition, what):
    eventually(lambda: condition() or time.sleep(1), what, timeout=300)
    note(what)


@dataclasses.dataclass
class Member:
    """`east`, which runs the protected application, and one of the two replicas of a Deployment with a DNS name."""

    sites: Sites
    name_server: tuple[str, int]
    _restarting: threading.Lock = dataclasses.field(default_factory=threading.Lock)

    def provision(self, *arguments):
        done = self.sites.operator.provision(*arguments, timeout=1200)
        assert done.code == 0, done.out + done.err
        note(f"provision {' '.join(arguments)}")

    def restart_federation(self):
        """It then has no connection that was opened with earlier certificates."""
        with self._restarting:
            self.sites.federate("stop", NAME)
            self.sites.federate("init", NAME)
        self.wait_for_new_copy()

    def wait_for_new_copy(self):
        now = format_time(utc_now())
        wait_until(lambda: self.sites.copy_time(APPLICATION) > now, "the standby has a new copy")

    def addresses(self):
        address, port = self.name_server
        response = dns.query.udp(dns.message.make_query(WEB_NAME, "A"), address, timeout=5, port=port)
        return frozenset(str(record) for records in response.answer for record in records)

    def containers(self):
        """Return the IDs of the containers of both applications, by site."""
        return {
            site.name: {
                container.get("containerID")
                for pod in site.get("pods", "-A", "--selector=app in (app, web)")["items"]
                for container in pod["status"].get("containerStatuses") or [{}]
            }
            for site in (self.sites.east, self.sites.west)
        }

    def writes(self):
        return self.sites.east.kubectl("exec", "app-0", "-n", APPLICATION, "--", "cat", "/data/log")

    def _observe(self, ended):
        """Return all DNS answers, and all complaints about a late copy."""
        answers, late = set(), set()
        while not ended.wait(2):
            with self._restarting:
                with contextlib.suppress(dns.exception.Timeout):
                    answers.add(self.addresses())
                data = data_in(self.sites.federation, APPLICATION)
            problems = (*data.get("holds", ()), *data.get("warnings", ()))
            late |= {each["message"] for each in problems if each["reason"] in LATE}
        return answers, late

    @contextlib.contextmanager
    def keeping_its_data(self):
        """Require that the application stays in `east` with all its writes, and goes on writing and being copied."""
        origin, writes = data_in(self.sites.federation, APPLICATION)["origin"], self.writes()
        yield
        self.wait_for_new_copy()
        data = data_in(self.sites.federation, APPLICATION)
        assert (data["cluster"], data["origin"]) == (EAST, origin)
        assert self.writes().startswith(writes)

    @contextlib.contextmanager
    def undisturbed(self, *, pauses_copies=False):
        """Also require that no name changes in DNS, no copy is late, no failover begins and no Pod restarts."""

        def operations():
            return {each["metadata"]["uid"] for each in self.sites.federation.get("dataoperations", "-A")["items"]}

        before, ended = (self.containers(), operations()), threading.Event()
        with concurrent.futures.ThreadPoolExecutor(1) as thread:
            observed = thread.submit(self._observe, ended)
            try:
                with self.keeping_its_data():
                    yield
            finally:
                ended.set()
        answers, late = observed.result()
        assert answers == {frozenset((self.sites.east.address, self.sites.west.address))}, answers
        assert pauses_copies or not late, late
        assert (self.containers(), operations()) == before
        writes = self.writes()
        wait_until(lambda: self.writes() != writes, "the application still writes")


def deploy_web(federation):
    labels = {"app": "web"}
    pod = {"containers": [{"name": "web", "image": IMAGE, "command": ["perl", "-e", _SERVER]}]}
    template = {"metadata": {"labels": labels}, "spec": pod}
    objects = {
        ("apps/v1", "Deployment"): {"replicas": 2, "selector": {"matchLabels": labels}, "template": template},
        ("v1", "Service"): {"type": "NodePort", "selector": labels, "ports": [{"port": 8080}]},
    }
    for (version, kind), spec in objects.items():
        manifest = {"apiVersion": version, "kind": kind, "metadata": {"name": "web"}, "spec": spec}
        federation.kubectl("create", "-f-", stdin=json.dumps(manifest))


@pytest.fixture(scope="module")
def member():
    with running_sites(pulling=WEST) as sites, pytest.MonkeyPatch.context() as patch:
        patch.setenv("HANSE_HOME", str(sites.operator.home))
        member = Member(sites, Home(NAME).require().embedded_name_servers[0])
        applications = Applications(sites, 1)
        deploy_web(sites.federation)
        applications.protect([APPLICATION])
        applications.set_writing([APPLICATION], "touch")
        wait_until(lambda: member.addresses() == {sites.east.address, sites.west.address}, "both sites are published")
        yield member


@pytest.mark.parametrize("name", [EAST, WEST])
def test_the_cas_are_rotated_with_a_restart_of_the_federation_at_each_stage(member, name):
    site = member.sites.east if name == EAST else member.sites.west

    with member.undisturbed():
        for stage in ("trust", "sign", "drop"):
            member.provision("certs", "rotate-ca", name, f"--stage={stage}")
            member.restart_federation()

    def trusted():
        known = pins_of(bundle_in(member.sites.federation.get("cluster", name)["spec"]))
        return {known, trust_in(site.get("namespace", NAMESPACE)).authorities}

    new = site.kubeconfig.parent / "pki/rotation/new"
    wait_until(lambda: trusted() == {pins_of((new / "ca.crt").read_bytes())}, "the old CA is forgotten")
    if name == EAST:  # an agent's token is its kubelet's task
        assert trust_in(site.get("namespace", NAMESPACE)).token_key in key_ids((new / "sa.pub").read_bytes())


def test_the_agents_pod_is_replaced(member):
    """The copies pass through its tunnel."""
    agent, west = ("deployment/federation-agent", f"--namespace={NAMESPACE}"), member.sites.west
    with member.undisturbed(pauses_copies=True):
        west.kubectl("rollout", "restart", *agent)
        west.kubectl("rollout", "status", *agent)


def test_certificates_are_renewed(member):
    with member.undisturbed():
        member.provision("certs", "rotate", EAST)


def test_the_encryption_key_is_rotated(member):
    with member.undisturbed():
        member.provision("secrets", "rotate-key", EAST)


def test_the_ssh_key_is_rotated(member):
    with member.undisturbed():
        member.provision("nodes", "rotate-key", EAST)


def test_etcd_is_saved_and_defragmented(member):
    with member.undisturbed():
        member.provision("etcd", "snapshot", EAST)
        member.provision("etcd", "repair", EAST, "--defragment")


def test_the_cluster_is_reconciled_and_verified(member):
    with member.undisturbed():
        member.provision("cluster", EAST)
        member.provision("verify", EAST)


def test_the_cluster_is_upgraded(member, tmp_path):
    """Copies pass through the only API server and the kubelet, which both restart."""
    release = other_release(member.sites.operator, tmp_path, "other", {"site-packages/cluster/other.txt": "other\n"})
    with member.undisturbed(pauses_copies=True):
        member.provision("upgrade", EAST, f"--to={release}")


def test_an_image_is_loaded(member, tmp_path):
    content = layer_file(member.sites.operator.home / "cache", LAYER).read_bytes()
    (archive := tmp_path / "image.tar").write_bytes(layer_archive("hanse.local/upkeep:1", content, path=PROGRAMS))
    with member.undisturbed():
        member.provision("images", "load", EAST, str(archive))


def test_packages_are_updated(member):
    """A reboot takes a turn, in which the application is meant to move."""
    with member.undisturbed():
        member.provision("os-update", EAST, "--no-reboot")


def test_another_namespace_gets_a_backup_of_its_own(member, monkeypatch):
    monkeypatch.setenv("RESTIC_PASSWORD", "not-a-secret")
    target = (EAST, "--namespace=default", f"--repository={member.sites.repository}/own")
    with member.undisturbed():
        member.provision("backup", "create", *target)
        member.provision("backup", "schedule", *target, "--cron=@yearly", "--share-keys")


def test_a_worker_is_added_replaced_and_removed(member):
    """The name of a NodePort Service follows the nodes, so DNS changes."""
    containers = member.containers()
    with member.keeping_its_data():
        member.provision("nodes", "add", EAST)
        member.provision("nodes", "replace", EAST, f"{EAST}-2")
        [worker] = {node["metadata"]["name"] for node in member.sites.east.get("nodes")["items"]} - {f"{EAST}-1"}
        member.provision("nodes", "remove", EAST, worker)

    assert member.containers() == containers


def test_a_snapshot_is_restored(member):
    """The API is down meanwhile, which can take long enough for the member to leave DNS."""
    member.provision("etcd", "snapshot", EAST)
    with member.keeping_its_data():
        member.provision("etcd", "restore", EAST)
