"""
Fixtures for a real cluster of five local machines, which `provision cluster` creates once per session.

The tests that use it run in order and are marked `story`. The last one destroys the cluster and checks for leftovers.
The other tests create their own machines. tests/groups/table.py says which run together.

Where each failure is tested. `I` is tests/integration:

    containerd killed                       I/kubelet/test_termination.py
    kubelet's host out of memory            I/kubelet/test_service.py, with simulated readings
    etcd: members killed, ten leaders       test_6_quorum_faults.py; I/apiserver/test_etcd_faults.py
    etcd: a member cut off, no quorum       test_6_quorum_faults.py
    etcd: disk slow, hung                   I/etcd/test_disks.py
    etcd: disk full, quota reached          test_7_runbooks.py
    etcd: log and database damaged          test_7_runbooks.py
    files cut short or changed by hand      existing/test_2_interruptions.py, test_7_runbooks.py
    provisioner killed anywhere             tests/kill_points, existing/test_2_interruptions.py
    SSH cut, silent, refused                I/test_lost_connections.py, existing/test_2_interruptions.py
    masters lost, all hosts without power   test_3_master_loss.py, test_7_runbooks.py
    certificates expired, CAs rotated       test_7_rotations.py
    a node cut off, most nodes silent       test_6_node_faults.py
    a node's disk full                      test_6_node_faults.py
"""

import contextlib
import dataclasses
import json
import os
import pathlib
import shlex
import subprocess
import time
import uuid
from collections.abc import Iterator
from typing import Any

import pytest

from cluster.kubelet.volumes.mounts import mounts_below
from federation.trial import REGIONS, Region, Trial
from provisioner.bundle.debian.fetch import unpack_packages
from tests.docs.guides import Terminal, guide
from tests.long_runs import LONG, long_run as long_run
from tests.machines import used_hosts
from tests.waiting import eventually

ROOT = pathlib.Path(__file__).parents[2]
BIN = ROOT / ".venv" / "bin"
WEB = "hanse.local/web:1"
"""An image on every node, with a web server, a shell and curl."""
NAME = os.environ.get("HANSE_TEST_CLUSTER", "story")
USED_HOST = 4
ETCDCTL = (
    "/opt/hanse/current/bin/etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/kubernetes/pki/etcd/ca.crt"
    " --cert=/etc/kubernetes/pki/etcd/healthcheck-client.crt --key=/etc/kubernetes/pki/etcd/healthcheck-client.key"
)
"""The etcdctl command line on an etcd host."""
# Set this while working on one test, to reuse and keep the cluster of the previous run.
KEEP = bool(os.environ.get("HANSE_TEST_KEEP"))
TRIAL_REGIONS = REGIONS if LONG else (Region("east", 1), Region("west", 1))


@pytest.hookimpl(tryfirst=True)  # before `-m` selects tests
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    here = pathlib.Path(__file__).parent
    for item in items:
        if item.path.parent == here and "cluster" in getattr(item, "fixturenames", ()):
            item.add_marker("story")


@dataclasses.dataclass(frozen=True)
class Done:
    """The result of a command."""

    code: int
    out: str
    err: str
    seconds: float


def run(
    argv: list[str], *, env: dict[str, str] | None = None, stdin: str = "", timeout: float = 300, umask: int = -1
) -> Done:
    started = time.monotonic()
    done = subprocess.run(
        argv,
        env={**os.environ, **(env or {})},
        input=stdin,
        capture_output=True,
        text=True,
        timeout=timeout,
        umask=umask,
        check=False,
    )
    return Done(done.returncode, done.stdout, done.stderr, time.monotonic() - started)


class KubectlUser:
    """A base class for anything that runs kubectl with its `kubeconfig`."""

    kubeconfig: pathlib.Path
    kubectl_binary = str(BIN / "kubectl")
    kubectl_timeout: float = 300

    @property
    def kubectl_env(self) -> dict[str, str]:
        return {}

    def try_kubectl(self, *args: str, stdin: str = "", timeout: float | None = None) -> Done:
        argv = [self.kubectl_binary, f"--kubeconfig={self.kubeconfig}", *args]
        return run(argv, stdin=stdin, timeout=timeout or self.kubectl_timeout, env=self.kubectl_env)

    def kubectl(self, *args: str, stdin: str = "", timeout: float | None = None) -> str:
        done = self.try_kubectl(*args, stdin=stdin, timeout=timeout)
        assert done.code == 0, f"kubectl {' '.join(args)} ended with {done.code}: {done.err}{done.out}"
        return done.out

    def get(self, *args: str) -> Any:
        return json.loads(self.kubectl("get", *args, "-o", "json"))

    def allow_privileged_pods(self, namespace: str = "default") -> None:
        """Label the namespace, and wait until the API server admits such a Pod there."""
        self.kubectl("label", "--overwrite", "namespace", namespace, "pod-security.kubernetes.io/enforce=privileged")
        trial = ("run", "privileged", "-n", namespace, f"--image={WEB}", "--privileged", "--dry-run=server")
        eventually(lambda: self.try_kubectl(*trial).code == 0, f"{namespace} admits privileged Pods")


@dataclasses.dataclass
class Kubectl(KubectlUser):
    """kubectl for any kubeconfig."""

    kubeconfig: pathlib.Path


@dataclasses.dataclass
class Operator(KubectlUser):
    """An operator with their own $HANSE_HOME and kubectl."""

    home: pathlib.Path
    kubectl_binary: str
    kubectl_timeout = 120

    @property
    def env(self) -> dict[str, str]:
        return {"HANSE_HOME": str(self.home), "KUBECONFIG": str(self.home / "merged-kubeconfig")}

    @property
    def kubeconfig(self) -> pathlib.Path:
        return self.home / "clusters" / NAME / "kubeconfig"

    def provision(self, *args: str, timeout: float = 600) -> Done:
        """Run `provision` as on a hardened machine: with umask 077 and the C locale."""
        env = {**self.env, "LC_ALL": "C"}
        return run([str(BIN / "provision"), *args], env=env, timeout=timeout, umask=0o077)

    @property
    def kubectl_env(self) -> dict[str, str]:
        return {"HOME": str(self.home)}

    def create_namespace(self, name: str) -> None:
        """Create a Namespace, and wait for the objects that controllers add to it and that Pods need."""
        self.kubectl("create", "namespace", name)
        query = ("get", "serviceaccount/default", "configmap/kube-root-ca.crt", "-n", name)
        eventually(lambda: self.try_kubectl(*query).code == 0, f"the default objects of {name} exist")

    def terminal(self, folder: pathlib.Path, replacements: dict[str, str]) -> Terminal:
        """Return a terminal for the commands of the manual."""
        return Terminal(folder, {**self.env, "PATH": f"{BIN}{os.pathsep}{os.environ['PATH']}"}, replacements)


def documented(page: str, heading: str) -> list[str]:
    """Return the arguments of the last `provision` command under a heading of the manual, for the shared cluster."""
    program, *arguments = shlex.split(guide(page)[heading][-1])
    assert program == "provision"
    return [argument.replace("dev", NAME) for argument in arguments]


def run_runbook(cluster: Operator, name: str, **variables: str) -> Done:
    """Run a runbook with `provision runbook run`."""
    variables = variables if "FEDERATION" in variables else {"CLUSTER": NAME, **variables}
    settings = [f"--set={key}={value}" for key, value in variables.items()]
    # The runbook's commands are looked up on the PATH.
    env = {**cluster.env, "PATH": f"{BIN}{os.pathsep}{os.environ['PATH']}"}
    return run([str(BIN / "provision"), "runbook", "run", name, *settings], env=env, timeout=1200)


def address_of(node: Any) -> str:
    [address] = [entry["address"] for entry in node["status"]["addresses"] if entry["type"] == "InternalIP"]
    return str(address)


def machine_address(cluster: Operator, number: int) -> str:
    return address_of(cluster.get("node", f"{NAME}-{number}"))


def shell_on(cluster: Operator, number: int, *, address: str = "") -> list[str]:
    """Return the ssh command for a machine. Its address is read from the API unless it is given."""
    home = cluster.home / "clusters" / NAME
    address = address or machine_address(cluster, number)
    argv = ["ssh", "-i", str(home / "ssh" / "id_ed25519"), f"-oUserKnownHostsFile={home / 'known_hosts'}"]
    return [*argv, f"root@{address}"]


def on_host(cluster: Operator, number: int, script: str, *, address: str = "") -> str:
    """Run a shell script on a machine and return its output."""
    done = run([*shell_on(cluster, number, address=address), "sh", "-s"], stdin=script)
    assert done.code == 0, done.err
    return used_hosts.without_greeting(done.out)


def ansible_of(home: pathlib.Path) -> list[str]:
    """Return the command lines of the Ansible processes that were started with this $HANSE_HOME."""
    commands = []
    for process in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # the process has exited
            argv = (process / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
            if "ansible" in argv and f"HANSE_HOME={home}".encode() in (process / "environ").read_bytes().split(b"\0"):
                commands.append(argv)
    return commands


@dataclasses.dataclass(frozen=True)
class Traces:
    """The names that identify one cluster's local machines and network on this machine."""

    folder: pathlib.Path
    machines: frozenset[str]
    bridge: str

    @classmethod
    def of(cls, home: pathlib.Path, name: str) -> "Traces":
        """Read the names from the systemd-nspawn processes of the running cluster."""
        folder = home / "clusters" / name
        served = [argv for argv in run(["ps", "-eo", "args"]).out.splitlines() if f"--directory={folder}/" in argv]
        words = {word for argv in served for word in argv.split()}
        [bridge] = {word.partition("=")[2] for word in words if word.startswith("--network-bridge=")}
        return cls(folder, frozenset(w.partition("=")[2] for w in words if w.startswith("--machine=")), bridge)

    def found(self) -> dict[str, list[str]]:
        """Return the cluster's remaining resources by kind."""
        links = [line.split()[0].partition("@")[0] for line in run(["ip", "-br", "link"]).out.splitlines()]
        return {
            "links": [link for link in links if link in {self.bridge, *(f"vb-{machine}" for machine in self.machines)}],
            "nft": [
                line for line in run(["nft", "list", "tables"]).out.splitlines() if line.endswith(self.bridge[-5:])
            ],
            "mounts": mounts_below(self.folder),
            "processes": [process for process in pathlib.Path("/proc").glob("[0-9]*") if self._has(process)],
        }

    def _has(self, process: pathlib.Path) -> bool:
        """Return whether a process belongs to one of the machines. Zombies do not count."""
        with contextlib.suppress(OSError):
            if (process / "cmdline").read_bytes():
                groups = (process / "cgroup").read_text()
                return any(name in groups for name in self.machines)
        return False


@pytest.fixture(scope="session")
def operator() -> Operator:
    if os.geteuid() != 0:
        pytest.skip("machines need root: run as root")
    # Use /var, because /tmp may be an overlay or tmpfs that cannot hold overlay mounts.
    home = pathlib.Path(os.environ.get("HANSE_TEST_HOME", "/var/tmp/hanse-test-home"))
    home.mkdir(parents=True, exist_ok=True)
    return Operator(home, str(BIN / "kubectl"))


@pytest.fixture(scope="session")
def cluster(operator: Operator) -> Iterator[Operator]:
    """The operator, with a cluster of five machines. The fourth is a used host."""
    if not KEEP:
        operator.provision("destroy", NAME, "--purge")
    try:
        done = operator.provision(*documented("quickstart", "Create a cluster"), timeout=900)
        assert done.code == 0, f"provision cluster ended with {done.code}:\n{done.err}\n{done.out}"
        _give_it_a_past(operator)
        yield operator
    finally:
        if not KEEP:
            operator.provision("destroy", NAME, "--purge")


def _give_it_a_past(cluster: Operator) -> None:
    if "past" not in cluster.kubectl("get", "namespaces", "-oname"):
        on_host(cluster, USED_HOST, used_hosts.USED)
        cluster.create_namespace("past")
        node = f"{NAME}-{USED_HOST}"
        for manifest in (used_hosts.tolerant_deployment(WEB, node), used_hosts.job("finished", WEB, node, "true")):
            cluster.kubectl("apply", "-n", "past", "-f-", stdin=manifest)
        cluster.kubectl("rollout", "status", "deployment/tolerant", "-n", "past", "--timeout=100s")


@pytest.fixture(scope="session")
def trial(operator: Operator) -> Iterator[Trial]:
    """A federation on three hosts with two members. federated.py has helpers for it."""
    name = os.environ.get("HANSE_TEST_FEDERATION", "many")
    hosts = int(os.environ.get("HANSE_TEST_FEDERATION_HOSTS", "3"))
    federation = Trial(name=name, zone="fed.example.com", hosts=hosts, home=operator.home, regions=TRIAL_REGIONS)
    if not KEEP:
        federation.destroy()
    try:
        federation.up()
        yield federation
    finally:
        if not KEEP:
            federation.destroy()


@pytest.fixture(scope="session")
def equipped(cluster: Operator) -> None:
    """Enable Ingress and monitoring. test_3_dashboards.py queries the collected metrics."""
    done = cluster.provision("cluster", NAME, "--ingress", "--monitoring")
    assert done.code == 0, done.err + done.out
    assert "does not serve" not in done.err


@pytest.fixture(scope="session")
def autoscaled(cluster: Operator) -> str:
    """A namespace with a busy `web` Deployment and an autoscaler. It is deleted when monitoring is disabled."""
    namespace = "autoscaled"
    cluster.kubectl("create", "namespace", namespace)
    cluster.kubectl("apply", "-n", namespace, "-f", str(pathlib.Path(__file__).with_name("autoscaled.yaml")))
    cluster.kubectl("rollout", "status", "deployment/web", "-n", namespace, "--timeout=60s")
    cluster.kubectl("autoscale", "deployment", "web", "--cpu=50%", "--min=1", "--max=3", "-n", namespace)
    busy = "timeout 600 sh -c 'while :; do :; done' >/dev/null 2>&1 &"
    cluster.kubectl("exec", "deploy/web", "-n", namespace, "--", "sh", "-c", busy)
    return namespace


@pytest.fixture(scope="session")
def debian_kubectl(operator: Operator, tmp_path_factory: pytest.TempPathFactory) -> str:
    """Debian 13's kubectl 1.32, unpacked into the cache."""
    folder = operator.home / "cache" / "kubectl-debian"
    binary = folder / "usr/bin/kubectl"
    if not binary.exists():
        unpack_packages({"trixie": ("kubectl",)}, tmp_path_factory.mktemp("apt"), folder)
    return str(binary)


@pytest.fixture(scope="module", params=["1.37", pytest.param("1.32", marks=long_run)])
def person(request: pytest.FixtureRequest, cluster: Operator) -> Operator:
    """The operator with kubectl 1.37, and in long runs also with 1.32."""
    return with_kubectl(request, cluster)


def with_kubectl(request: pytest.FixtureRequest, cluster: Operator) -> Operator:
    """The operator with the version that the fixture's parameter names."""
    if request.param == "1.37":
        return cluster
    return dataclasses.replace(cluster, kubectl_binary=request.getfixturevalue("debian_kubectl"))


@pytest.fixture(scope="module")
def namespace(person: Operator) -> Iterator[str]:
    name = f"people-{uuid.uuid4().hex[:6]}"
    person.create_namespace(name)
    yield name
    # Waiting for the Namespace itself would take five seconds longer.
    person.kubectl("delete", "namespace", name, "--wait=false")
    person.kubectl("delete", "all", "--all", "-n", name, "--ignore-not-found", "--timeout=60s", timeout=90)


def pod_names(person: Operator, namespace: str, label: str = "app=web") -> list[str]:
    return [p["metadata"]["name"] for p in person.get("pods", "-n", namespace, "-l", label)["items"]]
