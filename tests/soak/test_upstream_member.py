"""
A cluster of upstream's kube-apiserver, controller manager and scheduler is a member, in push mode and in pull mode.

Its Nodes are simulated. The programs come from the PATH, or else from conda-forge.
"""

import asyncio
import contextlib
import json
import pathlib
import shutil
import subprocess

import pytest

from cluster.api.resources import NAMESPACES
from cluster.client.rest import ApiClient
from cluster.data.applications.finished_jobs import JOBS
from cluster.single_process.hollow_nodes import HollowNodes
from cluster.testing import control_plane
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership.agent_manifest import AGENT, agent_objects, manifest as as_yaml
from federation.membership.bootstrap_tokens import make_token
from federation.membership.invite import Invitation
from tests.federations.finished_jobs import ENDINGS, check_copies_keep_their_results
from tests.federations.simulated.stack import background
from tests.helm_programs import PINS, helm_program
from tests.integration.control_plane_processes import process, running, wait_ready
from tests.integration.federation.agents import agent, federation
from tests.integration.federation.members import config_map, deployment
from tests.integration.federation.processes import Endpoint
from tests.integration.federation.working_member import LINES, serving_kubelet
from tests.kubectl import needs_kubectl
from tests.package_layers import CONDA_PREFIX, CondaForge
from tests.waiting import eventually

pytestmark = [needs_kubectl, pytest.mark.timeout(900)]
CHART = pathlib.Path(__file__).parents[1] / "charts" / "shop"
ON_LOOPBACK = ("--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none")
PROGRAMS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
CRITICAL_PODS_NEED_A_QUOTA = """
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
- name: ResourceQuota
  configuration:
    apiVersion: apiserver.config.k8s.io/v1
    kind: ResourceQuotaConfiguration
    limitedResources:
    - resource: pods
      matchScopes: [{scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical]}]
"""


@pytest.fixture(scope="module")
def programs(tmp_path_factory):
    if all(map(shutil.which, PROGRAMS)):
        return {name: shutil.which(name) for name in PROGRAMS}
    root = tmp_path_factory.mktemp("upstream") / "root"
    CondaForge(("kubernetes-server",), with_dependencies=False, keep=("bin",)).install(root)
    return {name: str(root / CONDA_PREFIX.lstrip("/") / "bin" / name) for name in PROGRAMS}


@pytest.fixture
async def member(programs, tmp_path):
    (home := tmp_path / "member").mkdir()
    flags = (*ON_LOOPBACK, "--kubelet-preferred-address-types=InternalDNS")  # localhost
    (home / "admission.yaml").write_text(CRITICAL_PODS_NEED_A_QUOTA)  # as in GKE
    flags += (f"--admission-control-config-file={home}/admission.yaml",)
    async with contextlib.AsyncExitStack() as stack:
        started = running(home, apiserver_flags=flags, apiserver_command=[programs["kube-apiserver"]])
        plane = stack.enter_context(started)
        common = (f"--kubeconfig={plane.kubeconfig}", "--leader-elect=false", "--secure-port=0")
        keys = (f"--service-account-private-key-file={home}/sa.key", f"--root-ca-file={plane.certificate}")
        plugins = f"--flex-volume-plugin-dir={home}/plugins"
        stack.enter_context(process(home / "manager.log", programs["kube-controller-manager"], *common, *keys, plugins))
        stack.enter_context(process(home / "scheduler.log", programs["kube-scheduler"], *common))
        client = await stack.enter_async_context(ApiClient.from_kubeconfig(plane.kubeconfig))
        port = stack.enter_context(serving_kubelet(plane.certificate, plane.certificate.with_suffix(".key")))
        nodes = HollowNodes(client, 1)
        await nodes.register(port)
        await stack.enter_async_context(background(nodes.run()))
        yield Endpoint(home, plane.url, plane.kubeconfig)


async def test_upstream_accepts_the_results_of_finished_jobs_and_does_not_run_them(member):
    async with ApiClient.from_kubeconfig(member.kubeconfig) as client:
        await client.create(NAMESPACES, {"metadata": {"name": "own"}})
        for job in ENDINGS:
            await client.create(JOBS, job, namespace="own")
        await check_copies_keep_their_results(client, "own", "copy")


async def test_pod_of_the_agent_is_admitted_only_because_of_its_quota(member):
    def install():
        invitation = Invitation("east", "https://127.0.0.1:1", (), make_token())
        applied = member.kubectl("apply", "-f", "-", stdin=as_yaml(agent_objects(invitation, "hanse.local/agent:1")))
        assert applied.returncode == 0, applied.stderr
        member.did("rollout", "status", f"deployment/{AGENT}", "-n", SYSTEM_NAMESPACE, "--timeout=120s")
        member.did("delete", "resourcequota", AGENT, "-n", SYSTEM_NAMESPACE)
        member.did("rollout", "restart", f"deployment/{AGENT}", "-n", SYSTEM_NAMESPACE)
        events = "get", "events", "-n", SYSTEM_NAMESPACE
        eventually(lambda: "insufficient quota to match these scopes" in member.did(*events), "the next Pod is refused")

    await asyncio.to_thread(install)


@pytest.mark.parametrize("mode", ["Push", "Pull"])
async def test_upstream_member_is_operated_with_kubectl_at_the_federation(member, tmp_path, mode):
    await asyncio.to_thread(join_operate_and_leave, member, tmp_path, mode)


def join_operate_and_leave(member, folder, mode):
    with federation(folder / "home") as world, contextlib.ExitStack() as agents:
        join = ("join", "east", f"--kubeconfig={member.kubeconfig}")
        if mode == "Pull":
            arguments = world.federate(*join, "--pull", "--image=")["arguments"]
            agents.enter_context(agent(world.folder / "agent.log", member.kubeconfig, arguments))
        else:
            world.federate(*join)
        eventually(lambda: world.cluster("east").get("phase") == "Ready", "the member is ready")
        api = Endpoint(world.home, world.url, world.kubeconfig)
        profiles = ("clusterprofiles", "-n", SYSTEM_NAMESPACE)
        eventually(lambda: "east" in api.did("get", *profiles), "the member has a profile")
        api.did("wait", *profiles, "east", "--for=condition=ControlPlaneHealthy", "--timeout=60s")
        operate(api, member)
        eventually(lambda: not member.kubectl("get", "backupschedules").returncode, "the kinds of backups are served")
        assert world.federate("leave", "east")["remains"] == []
        installed = ("get", "customresourcedefinitions,validatingadmissionpolicies", "-oname")
        eventually(lambda: "backup.hanse.io" not in member.did(*installed), "the kinds of backups are removed")
        eventually(lambda: not api.did("get", *profiles), "the profile is deleted")
        member.did("get", "deployment", "web")
        for log in world.folder.glob("*.log"):
            assert "Traceback" not in log.read_text(), log.read_text()


async def test_helm_releases_move_to_hanse_and_back_and_can_be_upgraded(member, tmp_path):
    await asyncio.to_thread(move_releases, member, tmp_path)


def move_releases(upstream, folder):
    """One release for each Helm version. Helm 4 uses server-side apply, so it notices a changed field manager."""

    def helm(cluster, version, verb, *arguments):
        argv = [helm_program(version), *verb.split(), f"shop-{version[0]}", *arguments, "--namespace=shop"]
        environment = {"HOME": str(folder), "KUBECONFIG": str(cluster.kubeconfig)}
        done = subprocess.run(argv, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def completions(cluster):
        jobs = json.loads(cluster.did("get", "jobs", "-n", "shop", "-o", "json"))["items"]
        return {job["metadata"]["name"]: job["status"]["completionTime"] for job in jobs}

    with federation(folder / "home") as world, control_plane(hollow_nodes=1) as plane:
        clusters = {"old": upstream, "new": Endpoint(folder, plane.url, plane.kubeconfig)}
        for name, cluster in clusters.items():
            world.federate("join", name, f"--kubeconfig={cluster.kubeconfig}")
        for version in PINS:
            helm(upstream, version, "install", CHART, "--create-namespace", "--set=replicas=1", "--wait")

        for revision, (source, target) in enumerate((("old", "new"), ("new", "old")), start=2):
            move = ("migrate", "move", "namespace/shop", f"--from={source}", f"--to={target}", "--privileged")
            assert "runs Kubernetes" in world.federate(*move, "--dry-run")["warnings"][0]
            hooks = completions(clusters[source])
            world.federate(*move)

            there = clusters[target]
            assert "Running" not in clusters[source].did("get", "pods", "-n", "shop")
            assert completions(there) == hooks != {}, "the hooks are copied, and none runs again"
            for version in PINS:
                rendered = helm(there, version, "get manifest")
                diff = there.kubectl("diff", "-n", "shop", "-f", "-", stdin=rendered, PATH="/usr/bin:/bin")
                assert diff.returncode == 0, diff.stdout + diff.stderr
                helm(there, version, "upgrade", CHART, f"--set=replicas={revision},color={target}", "--wait")
                assert len(json.loads(helm(there, version, "history", "--output=json"))) == revision
            replicas = there.did("get", "deployments", "-n", "shop", "-o", "jsonpath={.items[*].spec.replicas}")
            assert replicas.split() == [str(revision)] * len(PINS)


def test_upstreams_apiserver_reads_what_hanse_stored_in_etcd(programs, tmp_path):
    with running(tmp_path) as plane:
        cluster = Endpoint(tmp_path, plane.url, plane.kubeconfig)
        helm = [helm_program("4.3"), "upgrade", "--install", "shop", CHART, "--set=jobs=false"]
        environment = {"HOME": str(tmp_path), "KUBECONFIG": str(plane.kubeconfig)}
        subprocess.run(helm, env=environment, check=True)
        uids = ("get", "deployments,services,secrets,baskets", "-o", "jsonpath={.items[*].metadata.uid}")
        before = cluster.did(*uids)
        plane.apiserver.terminate()
        plane.apiserver.wait()

        flags = [flag for flag in plane.apiserver.args if flag.startswith("--")]
        with process(tmp_path / "apiserver.log", programs["kube-apiserver"], *flags, *ON_LOOPBACK) as apiserver:
            wait_ready(tmp_path, plane.port, apiserver)
            kinds = set(cluster.did("api-resources", "--verbs=list,create", "-o", "name").split())
            cluster.did("get", ",".join(kinds), "--all-namespaces")
            assert cluster.did(*uids) == before
            subprocess.run([*helm, "--set=replicas=3"], env=environment, check=True)


def manifest(image, settings):
    ports = {"type": "NodePort", "selector": {"app": "web"}, "ports": [{"port": 80}]}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": ports}
    items = [deployment("web", image=image), service, config_map(settings)]
    for item in items:
        item["metadata"]["labels"] = {"app": "web"}
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


def operate(api, member):
    first, second = manifest("registry.test/web:1", "first"), manifest("registry.test/web:2", "second")
    prune = ("--prune", "--applyset=web", "--namespace=default")

    def apply(text):
        done = api.kubectl("apply", "--server-side", *prune, "-f", "-", stdin=text, KUBECTL_APPLYSET="true")
        assert done.returncode == 0, done.stderr
        api.did("rollout", "status", "deployment/web", "--timeout=60s")

    def diff(text):
        return api.kubectl("diff", "--server-side", "-f", "-", stdin=text, PATH="/usr/bin:/bin")

    apply(first)
    api.did("wait", "deployment/web", "--for=condition=Available", "--timeout=60s")
    api.did("wait", "pods", "-l", "app=web", "--for=condition=Ready", "--timeout=60s")
    node_port = ("get", "service", "web", "-o", "jsonpath={.spec.ports[0].nodePort}")
    chosen = api.did(*node_port)
    eventually(lambda: member.kubectl(*node_port).stdout == chosen != "", "the member has the same node port")
    eventually(lambda: "east/deployment-controller" in api.did("describe", "deployment", "web"), "the member's Event")
    pod = api.did("get", "pods", "-o", "name").split()[0]
    assert "east/default-scheduler" in api.did("describe", pod)
    assert api.did("logs", pod) == LINES.decode()

    changed = diff(second)
    assert (changed.returncode, "+      - image: registry.test/web:2" in changed.stdout) == (1, True), changed
    assert [line for line in changed.stdout.splitlines() if line[0] in "+-" and "nodePort" in line] == []
    apply(second)
    assert member.did("get", "deployment", "web", "-o", "jsonpath={..image}") == "registry.test/web:2"
    config_maps = ("get", "configmaps", "-l", "app=web", "-o", "name")
    eventually(lambda: member.did(*config_maps).split() == ["configmap/second"], "the old ConfigMap is pruned")
    assert member.did(*node_port) == chosen
