"""Two small clusters of local machines or of guests, their federation on this machine, and a bucket."""

import concurrent.futures
import contextlib
import dataclasses
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator

from provisioner.state import ClusterHome
from tests.bench.local_cluster import HOME
from tests.fakes.oci_images import layer_archive
from tests.guests.machines import GUEST
from tests.machines.conftest import BIN, Kubectl, Operator, address_of, run
from tests.machines.plain_hosts import ON_GUESTS, Hosts, booted_hosts
from tests.package_layers import Debian, layer_file
from tests.ports import free_ports
from tests.s3_server import BUCKET, ENVIRONMENT, seaweedfs
from tests.soak.guestbook import Site
from tests.soak.postgresql import IMAGE, LAYER, PROGRAMS
from tests.soak.states import data_in
from tests.tutorial_services import new_address
from tests.waiting import eventually

NAME, EAST, WEST = "recovery", "recovery-east", "recovery-west"
RSYNC_IMAGE = "hanse.local/rsync:3"
_RSYNC = Debian("bookworm", ("rsync",))
_CLASS = """
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: instant}
provisioner: local.hanse.io
parameters: {backing: btrfs}
volumeBindingMode: WaitForFirstConsumer
"""
_APPLICATION = """
apiVersion: federation.hanse.io/v1beta1
kind: PropagationPolicy
metadata: {name: db}
spec:
  resourceSelectors:
  - {apiVersion: backup.hanse.io/v1alpha1, kind: BackupSchedule}
  - {apiVersion: apps/v1, kind: StatefulSet}
  placement:
    clusterAffinities:
    - {affinityName: primary, clusterNames: [%(east)s]}
    - {affinityName: standby, clusterNames: [%(west)s]}
  failover: {tolerationSeconds: 12, data: {backupSchedule: db%(data)s}}
---
apiVersion: backup.hanse.io/v1alpha1
kind: BackupSchedule
metadata: {name: db}
spec: {schedule: "@every 10s", repository: {url: "%(repository)s", secretName: repository}}
---
apiVersion: v1
kind: Secret
metadata: {name: repository}
stringData: %(credentials)s
---
"""
_BEGAN = time.monotonic()


def note(text: str) -> None:
    print(f"[{time.monotonic() - _BEGAN:4.0f} s] {text.strip()}", file=sys.stderr, flush=True)


def wait_for(condition: Callable[[], object], what: str) -> None:
    eventually(lambda: condition() or time.sleep(0.2), what, timeout=float(os.environ.get("HANSE_RECOVERY_WAIT", 1800)))
    note(what)


@dataclasses.dataclass
class Sites:
    operator: Operator
    east: Site
    west: Site
    repository: str
    guests: dict[str, Hosts]
    """The hosts of each cluster, if they are guests."""

    @property
    def federation(self) -> Kubectl:
        return Kubectl(self.operator.home / "federations" / NAME / "kubeconfig")

    def federate(self, *arguments: str) -> str:
        done = run([str(BIN / "federate"), *arguments], env=self.operator.env, timeout=1800)
        assert done.code == 0, done.out + done.err
        return done.out + done.err

    def copy_time(self, namespace: str) -> str:
        """Return the time until which the warm standby has all writes."""
        return data_in(self.federation, namespace).get("standby", {}).get("time", "")

    def power(self, verb: str, site: Site, number: int = 1) -> None:
        if hosts := self.guests.get(site.name):
            {"kill": hosts.cut_power, "start": hosts.power_on}[verb](number - 1)
            return
        done = self.operator.provision("machines", verb, site.name, f"{site.name}-{number}")
        assert done.code == 0, done.out + done.err

    @contextlib.contextmanager
    def watching(self, namespace: str) -> Iterator[list[tuple[float, dict]]]:
        """Yield each version of the state of the application's data, with the time at which it was seen."""
        states: list[tuple[float, dict]] = [(0, {})]
        argv = [
            BIN / "kubectl",
            f"--kubeconfig={self.federation.kubeconfig}",
            "get",
            "protectedapplications",
            "--watch",
        ]
        argv += [f"--namespace={namespace}", '-ojsonpath={.status.parts[0]}{"\\n"}']
        with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as watch:

            def read() -> None:
                while line := watch.stdout.readline():
                    if line.strip():
                        part = json.loads(line)
                        states.append((time.time(), part["readings"] | part["facts"]))

            reader = threading.Thread(target=read)
            reader.start()
            try:
                yield states
            except BaseException:
                note(f"the state of the data: {states[-1][1]}")
                raise
            finally:
                watch.kill()
                reader.join()

    def describe(self) -> None:
        logs = sorted(self.federation.kubeconfig.parent.rglob("*controller*.log"))
        note(
            "\n".join([line for log in logs for line in log.read_text().splitlines() if ".informer " not in line][-80:])
        )
        for site in (self.east, self.west):
            for kinds in ("pods,persistentvolumeclaims", "events"):
                done = site.try_kubectl("get", kinds, "--all-namespaces", "--request-timeout=5s")
                note(done.out[-5000:] + done.err)


def application(sites: Sites, data: str = "") -> str:
    """Return the manifests that protect the StatefulSets of a namespace. `data` continues `failover.data`."""
    credentials = json.dumps({**ENVIRONMENT, "RESTIC_PASSWORD": "not-a-secret"})
    values = {"east": EAST, "west": WEST, "repository": sites.repository, "credentials": credentials}
    return _APPLICATION % (values | {"data": data})


@contextlib.contextmanager
def running_sites(east_nodes: int = 1, pulling: str = "") -> Iterator[Sites]:
    """`pulling` names a site that joins in pull mode."""
    home = pathlib.Path(os.environ.get("HANSE_TEST_HOME", HOME))
    home.mkdir(parents=True, exist_ok=True)
    operator = Operator(home, str(BIN / "kubectl"))
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(dir=home)))
        for name, layer, file in ((IMAGE, LAYER, "postgresql.tar"), (RSYNC_IMAGE, _RSYNC, "rsync.tar")):
            content = layer_file(home / "cache", layer).read_bytes()
            (folder / file).write_bytes(layer_archive(name, content, path=f"{PROGRAMS}:/usr/bin:/bin"))
        images = f"image_archives: [{folder}/postgresql.tar, {folder}/rsync.tar]\n"
        sizes = {EAST: east_nodes, WEST: 1}
        guests = {
            name: stack.enter_context(booted_hosts(ClusterHome(home, f"{name}-hosts"), name, [GUEST] * size))
            for name, size in sizes.items()
            if ON_GUESTS
        }

        def create(name: str) -> Site:
            (inventory := folder / f"{name}.yaml").write_text(images)
            if hosts := guests.get(name):
                hosts.write_inventory(inventory, more=images)
            option = "--accept-new-host-keys" if hosts else f"--nodes={sizes[name]}"
            done = operator.provision("cluster", name, option, f"--inventory={inventory}")
            assert done.code == 0, done.out + done.err
            cluster = Kubectl(home / "clusters" / name / "kubeconfig")
            cluster.kubectl("apply", "-f", "-", stdin=_CLASS)
            address = address_of(cluster.get("nodes")["items"][0])
            return Site(cluster.kubeconfig, name, address, hosts.home.ssh_key if hosts else None)

        for name in (EAST, WEST):
            stack.callback(operator.provision, "destroy", name, "--purge", "--forget-unreachable")
        stack.callback(run, [str(BIN / "federate"), "destroy", NAME, "--yes"], env=operator.env)
        (folder / "bucket").mkdir()
        address = stack.enter_context(new_address())
        with concurrent.futures.ThreadPoolExecutor() as pool:
            clusters = pool.map(create, (EAST, WEST))
            endpoint = stack.enter_context(seaweedfs(folder / "bucket", address))
            sites = Sites(operator, *clusters, f"s3:{endpoint}/{BUCKET}", guests)
        api_port, dns_port = free_ports(2)
        options = [
            f"--secure-port={api_port}",
            f"--dns-port={dns_port}",
            *[f"--bind-address={address}"] * bool(pulling),
        ]
        sites.federate("init", NAME, "--dns-zone=fed.example.com", *options)
        for site in (sites.east, sites.west):
            mode = ["--pull"] * (site.name == pulling)
            sites.federate("join", site.name, f"--kubeconfig={site.kubeconfig}", f"--federation={NAME}", *mode)
        sites.federation.kubectl("wait", "--for=condition=Ready", "clusters", "--all", "--timeout=110s")
        note("the sites are ready")
        try:
            yield sites
        except Exception:
            sites.describe()
            raise
