"""
Databases in a member of upstream's programs fail over to a Hanse cluster and to another such member, and move back.

`shop` has its standby in the Hanse cluster, and `wiki` in the second upstream cluster, which is in pull mode. Their
manifests are applied again and again, as by a GitOps tool. The tests share the clusters and run in order.
"""

import concurrent.futures
import contextlib
import dataclasses
import itertools
import json
import os
import time
from collections.abc import Callable, Iterator

import pytest
import yaml

from cluster.data.copies.pods.start import UPSTREAM_IMAGE
from cluster.data.kinds import GROUP, SCHEDULES, SESSION, definitions
from cluster.settings import RESTIC_IMAGE
from federation.membership.abilities import abilities_of
from provisioner.state import ClusterHome
from tests.fakes.oci_images import layer_archive
from tests.machines.conftest import BIN, Kubectl, KubectlUser, Operator, operator as operator, run
from tests.package_layers import layer_file
from tests.ports import free_ports
from tests.s3_server import BUCKET, ENVIRONMENT, seaweedfs
from tests.soak.guestbook import wait_until
from tests.soak.postgresql import IMAGE, LAYER, PROGRAMS, SINGLE_SERVER, query
from tests.soak.repeating import repeating
from tests.soak.upstream_cluster import STORAGE_CLASS, UpstreamCluster, upstream_clusters
from tests.tutorial_services import new_address

pytestmark = pytest.mark.timeout(1200)
NAME, HANSE = "upstream", "upstream-hanse"
STANDBYS = {"shop": "hanse", "wiki": "pulling"}
PROTECTION = """
apiVersion: federation.hanse.io/v1beta1
kind: PropagationPolicy
metadata: {{name: db}}
spec:
  resourceSelectors:
  - {{apiVersion: backup.hanse.io/v1alpha1, kind: BackupSchedule}}
  - {{apiVersion: apps/v1, kind: StatefulSet}}
  placement:
    clusterAffinities:
    - {{affinityName: primary, clusterNames: [primary]}}
    - {{affinityName: standby, clusterNames: [{standby}]}}
  failover: {{data: {{backupSchedule: db}}}}
---
apiVersion: backup.hanse.io/v1alpha1
kind: BackupSchedule
metadata: {{name: db}}
spec:
  schedule: "@every 2m"
  timeZone: Europe/Berlin
  consistency: Stopped
  repository: {{url: "{repository}", secretName: repository}}
---
"""


@dataclasses.dataclass
class World:
    operator: Operator
    primary: UpstreamCluster
    pulling: UpstreamCluster
    hanse: Kubectl
    manifests: dict[str, str]

    @property
    def federation(self) -> Kubectl:
        return Kubectl(self.operator.home / "federations" / NAME / "kubeconfig")

    def standby(self, namespace: str) -> KubectlUser:
        return getattr(self, STANDBYS[namespace])

    def federate(self, *arguments: str) -> str:
        done = run([str(BIN / "federate"), *arguments, f"--federation={NAME}"], env=self.operator.env, timeout=600)
        assert done.code == 0, done.out + done.err
        return done.out

    def status(self, *options: str) -> str:
        return run([str(BIN / "federate"), "status", NAME, *options], env=self.operator.env).out

    def wait_for_all(self, condition: Callable[[dict], object], what: str) -> None:
        def holds() -> bool:
            summaries = json.loads(self.status("--json") or "{}").get("data") or ()
            return len(summaries) == len(STANDBYS) and all(map(condition, summaries))

        wait_until(lambda: holds() or time.sleep(5), what, timeout=400)

    def gitops(self, verb: str, namespace: str) -> None:
        """Without --force-conflicts, so that it fails if the federation has taken a field."""
        options = ("--server-side", "--field-manager=gitops", f"--namespace={namespace}", "--filename=-")
        self.federation.kubectl(verb, *options, stdin=self.manifests[namespace])

    def describe(self) -> str:
        kinds = "pods,persistentvolumeclaims,backupschedules,volumerestores,drills"
        queries = (("get", kinds, "-A", "-owide"), ("get", "events", "-A", "--field-selector=type=Warning"))
        results = [
            self.federation.try_kubectl("get", "dataoperations,backupschedules", "-A", "-oyaml"),
            self.pulling.try_kubectl("logs", "deployment/federation-agent", "-n", "federation-system", "--tail=40"),
            *(
                member.try_kubectl(*arguments, "--request-timeout=5s")
                for member in (self.primary, self.pulling, self.hanse)
                for arguments in queries
            ),
        ]
        logs = sorted(self.federation.kubeconfig.parent.rglob("*controller*.log"))
        tail = [line for log in logs for line in log.read_text().splitlines() if ".informer " not in line][-80:]
        return "\n".join([self.status("--details"), *(done.out + done.err for done in results), *tail])


@pytest.fixture(scope="module")
def clusters(operator: Operator, tmp_path_factory: pytest.TempPathFactory) -> Iterator[World]:
    folder, federate = tmp_path_factory.mktemp(NAME), str(BIN / "federate")
    files = layer_file(operator.home / "cache", LAYER).read_bytes()
    (folder / "image.tar").write_bytes(layer_archive(IMAGE, files, path=f"{PROGRAMS}:/usr/bin:/bin"))
    (folder / "hanse.yaml").write_text("image_archives: [image.tar]\n")
    with contextlib.ExitStack() as stack:
        stack.callback(operator.provision, "destroy", HANSE, "--purge")
        done = operator.provision("cluster", HANSE, "--nodes=1", f"--inventory={folder}/hanse.yaml", timeout=900)
        assert done.code == 0, done.out + done.err
        primary, pulling = stack.enter_context(upstream_clusters(operator.home, NAME, 2))
        home = ClusterHome(operator.home, HANSE)
        images = home.releases / (home.machines / f"{HANSE}-1/root/opt/hanse/current").readlink().name / "images"
        for member in (primary, pulling):  # as if they had pulled these
            member.load_image(folder / "image.tar")
            member.load_image(images / "backup-agent.tar")
            member.shell(f"ctr --namespace=k8s.io images tag {RESTIC_IMAGE} {UPSTREAM_IMAGE}")
            member.shell(f"ctr --namespace=k8s.io images remove {RESTIC_IMAGE}")
        done = operator.provision("images", "export-agent", str(folder / "agent.tar"), "--arch=amd64")
        assert done.code == 0, done.out + done.err
        pulling.load_image(folder / "agent.tar")
        address = stack.enter_context(new_address())
        repository = f"s3:{stack.enter_context(seaweedfs(folder, address))}/{BUCKET}"
        stack.callback(run, [federate, "destroy", NAME, "--yes"], env=operator.env)
        ports = "--secure-port={} --dns-port={}".format(*free_ports(2)).split()
        init = [federate, "init", NAME, f"--bind-address={address}", "--dns-zone=fed.example.com", *ports]
        done = run(init, env=operator.env)
        assert done.code == 0, done.out + done.err
        manifests = {
            namespace: PROTECTION.format(standby=standby, repository=repository) + SINGLE_SERVER
            for namespace, standby in STANDBYS.items()
        }
        yield World(operator, primary, pulling, Kubectl(operator.home / "clusters" / HANSE / "kubeconfig"), manifests)


@pytest.fixture
def world(clusters: World, request: pytest.FixtureRequest) -> Iterator[World]:
    failed = request.session.testsfailed
    yield clusters
    if request.session.testsfailed > failed:
        print(clusters.describe())


@contextlib.contextmanager
def gitops(world: World) -> Iterator[None]:
    def sync() -> None:
        for namespace in STANDBYS:
            world.gitops("diff", namespace)
            world.gitops("apply", namespace)

    with repeating(sync, 15):
        yield
    sync()


def write(member: KubectlUser, namespace: str, number: int) -> bool:
    insert = f"create table if not exists numbers (n int); insert into numbers values ({number})"
    return not member.try_kubectl("exec", "db-0", "-n", namespace, "--", "psql", "-h127.0.0.1", "-qc", insert).code


def numbers(member: KubectlUser, namespace: str) -> set[int]:
    """A backup stops the database for a moment."""
    found = []

    def read() -> bool:
        with contextlib.suppress(AssertionError):
            found.append(query(member, namespace, "select n from numbers"))
        return bool(found)

    wait_until(read, f"the database of {namespace} answers", timeout=400)
    return set(map(int, found[0].split()))


def test_databases_in_an_upstream_member_are_protected(world: World) -> None:
    world.federate("join", "primary", f"--kubeconfig={world.primary.kubeconfig}")
    world.primary.kubectl("delete", "customresourcedefinition", SCHEDULES.qualified)  # as if it had joined earlier
    world.federate("join", "pulling", f"--kubeconfig={world.pulling.kubeconfig}", "--pull")
    joined = world.federate(
        "join", "hanse", f"--kubeconfig={world.hanse.kubeconfig}", f"--storage-class={STORAGE_CLASS}"
    )
    assert f"Created the StorageClass {STORAGE_CLASS}" in joined
    wait_until(lambda: not world.primary.try_kubectl("get", "backupschedules").code, "the federation installs the CRD")

    def can_all_back_up() -> bool:
        return all(abilities_of(cluster).backups for cluster in world.federation.get("clusters")["items"])

    wait_until(can_all_back_up, "all members report the kinds")
    credentials = {"metadata": {"name": "repository"}, "stringData": {**ENVIRONMENT, "RESTIC_PASSWORD": "not-a-secret"}}
    for namespace in STANDBYS:
        world.federation.kubectl("create", "namespace", namespace)
        secret = json.dumps({"apiVersion": "v1", "kind": "Secret", **credentials})
        world.gitops("apply", namespace)
        world.federation.kubectl("create", "-n", namespace, "-f", "-", stdin=secret)
    for namespace in STANDBYS:
        wait_until(lambda namespace=namespace: write(world.primary, namespace, 0), f"{namespace} accepts a write")
    written = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())

    def is_protected(summary: dict) -> bool:
        return (summary["state"], summary["cluster"]) == ("Protected", "primary")

    world.wait_for_all(lambda each: is_protected(each) and each["prediction"]["since"] > written, "both are Protected")
    print(world.status("--details"))


def test_the_agent_of_an_upstream_standby_refuses_a_drill_that_no_plugin_isolates(world: World) -> None:
    name = world.federation.kubectl("get", "backupschedules", "-n", "wiki", "-oname").strip()

    def set_drill(drill: dict | None) -> None:
        world.federation.kubectl(
            "patch", name, "-n", "wiki", "--type=merge", "-p", json.dumps({"spec": {"drill": drill}})
        )

    def message() -> str:
        return world.pulling.try_kubectl("get", "drills", "-n", "wiki", "-ojsonpath={..lastResult.message}").out

    set_drill({"schedule": "@weekly"})
    wait_until(message, "the drill has ended")
    assert "the cluster does not enforce NetworkPolicies" in message()
    set_drill(None)
    world.wait_for_all(lambda each: each["state"] == "Protected", "both are Protected without drills")


def test_the_member_admits_only_authors_who_could_do_what_the_controller_does(world: World) -> None:
    schedule = list(yaml.safe_load_all(world.manifests["shop"]))[1]
    lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "a"}}
    session = {**lease, "metadata": {"name": "a", "labels": {SESSION: "a"}}}
    world.primary.kubectl("create", "role", "backups", "--verb=create", "--resource=backupschedules,leases")
    world.primary.kubectl("create", "rolebinding", "backups", "--role=backups", "--user=guest", "--user=owner")
    world.primary.kubectl("create", "rolebinding", "owner", "--clusterrole=admin", "--user=owner")

    def refusal(user: str, obj: dict) -> str:
        return world.primary.try_kubectl("create", f"--as={user}", "--dry-run=server", "-f-", stdin=json.dumps(obj)).err

    assert "who cannot get secrets" in refusal("guest", schedule)
    assert "who cannot create pods/exec" in refusal("guest", session)
    assert [refusal("owner", schedule), refusal("owner", session), refusal("guest", lease)] == ["", "", ""]


def test_both_databases_serve_from_their_standbys_after_a_power_cut(world: World) -> None:
    with gitops(world):
        world.primary.cut_power()
        began = time.monotonic()
        for namespace in STANDBYS:
            assert numbers(world.standby(namespace), namespace) == {0}
            print(
                f"{namespace} answers {time.monotonic() - began:.0f} s after the power cut, at load {os.getloadavg()}"
            )
        world.wait_for_all(lambda each: not each["operation"], "the failovers have ended")
        print(world.status("--details"))


def test_both_databases_move_back_with_every_write(world: World) -> None:
    def move_back(namespace: str) -> None:
        standby, counter, acknowledged = world.standby(namespace), itertools.count(1), {0}

        def write_next() -> None:
            acknowledged.update([number] if write(standby, namespace, number := next(counter)) else [])

        with repeating(write_next, 2):
            wait_until(lambda: len(acknowledged) > 2, f"{namespace} accepts writes in its standby")
            move = ("statefulset/db", "-n", namespace, f"--from={STANDBYS[namespace]}", "--to=primary", "--with-data")
            print(world.federate("migrate", "move", *move))
        assert acknowledged <= numbers(world.primary, namespace)
        print(f"{namespace} has all {len(acknowledged)} acknowledged writes")

    with gitops(world):
        world.primary.restore_power()
        old = ("get", "statefulsets,pods", "--all-namespaces", "--selector=app=db", "-oname")
        wait_until(lambda: not world.primary.kubectl(*old), "the old databases are deleted")
        world.wait_for_all(lambda each: each["state"] == "Protected", "both are Protected in their standbys")
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(move_back, STANDBYS))


def test_leaving_removes_what_was_installed_and_no_data(world: World) -> None:
    def installed(member: KubectlUser) -> list[str]:
        kinds = "customresourcedefinitions,validatingadmissionpolicies,validatingadmissionpolicybindings"
        return [name for name in member.kubectl("get", kinds, "-oname").split() if name.endswith(GROUP)]

    assert len(installed(world.pulling)) > len(definitions())
    claims = ("get", "persistentvolumeclaims", "-n", "wiki", "-oname")
    before = world.pulling.kubectl(*claims)
    world.federate("leave", "pulling")
    wait_until(lambda: not installed(world.pulling), "the kinds and their policies are gone")
    assert world.pulling.kubectl(*claims) == before != ""
    assert "pgdata/PG_VERSION" in world.pulling.shell("ls /var/lib/volumes/*/pgdata/PG_VERSION")

    assert f"It keeps the StorageClass {STORAGE_CLASS}" in world.federate("leave", "hanse")
    assert len(installed(world.hanse)) == len(definitions())
    for log in world.federation.kubeconfig.parent.rglob("*controller*.log"):
        assert "Traceback" not in log.read_text(), log.read_text()[-20000:]
