"""The place of a replica and the claim's condition follow what the scheduler would do with the workloads' Pods."""

import msgspec
import pytest

from cluster.api.resources import DEPLOYMENTS, LEASES, NODES, PODS, named
from cluster.api.storage.local_volumes import HOSTNAME
from cluster.api.storage.replicas import Reason, survival_of
from cluster.controller_manager.replicas import images
from cluster.controller_manager.replicas.control_plane import read_control_plane
from cluster.data.applications.scheduling.layout import Site
from cluster.data.applications.scheduling.one_node import Devices, NodeTrial
from cluster.data.applications.scheduling.successors import Admission, successors_of
from cluster.data.replicas.departures import SILENT_TAINT, may_leave
from cluster.host_reports.records import MEMBER_REPORTS, MemberReport, MemberState
from cluster.machinery.objects import name_of
from cluster.settings import CONTROL_PLANE_LABEL
from tests.federations.simulated import data_machines
from tests.federations.simulated.data_sites import workload_of
from tests.replicas.network import API
from tests.replicas.stories import Cluster, run
from tests.replicas.worlds import APPLICATION, FRONT_END, NAMESPACE, Rule, Shape, World, application, workload
from tests.scheduling_objects import node, pod


def reasons(cluster: Cluster) -> list[str]:
    return sorted(each.reason for each in map(survival_of, cluster.claims()) if each)


def running(cluster: Cluster, name: str = APPLICATION) -> list[str]:
    """Return the nodes of a workload's processes."""
    pairs = ((host.name, process) for host in cluster.hosts.values() for process in host.processes.values())
    return [host for host, process in pairs if workload_of(process.pod) == name]


def test_a_node_name_rules_out_a_promotion(tmp_path):
    async def story(cluster):
        record = await cluster.replicated()
        cluster.change_templates(nodeName=record.node)
        await cluster.wait(8)
        assert cluster.reason() == Reason.POD_CANNOT_MOVE
        assert f"has the nodeName {record.node}" in survival_of(cluster.claims()[0]).message

        before = list(map(name_of, cluster.member.objects(PODS)))
        cluster.set_power(record.node, on=False)
        await cluster.wait(40)
        cluster.set_power(record.node, on=True)
        await cluster.until(lambda: running(cluster) == [record.node])
        assert list(map(name_of, cluster.member.objects(PODS))) == before

    run(story, tmp_path, World(3, 3, Shape.DEPLOYMENT))


@pytest.mark.parametrize(
    ("shape", "rule"),
    [(Shape.CRON_JOB, Rule.SELECTOR), (Shape.SINGLE, Rule.RUNTIME_CLASS), (Shape.SINGLE, Rule.TOPOLOGIES)],
)
def test_an_idle_claim_keeps_its_replica_where_its_pods_may_run(tmp_path, shape, rule):
    """The only node in another zone is ruled out."""

    async def story(cluster):
        record = await cluster.replicated()
        [(kind, workload)] = cluster.workloads()
        if shape == Shape.SINGLE:
            cluster.member.put(kind, workload | {"spec": workload["spec"] | {"replicas": 0}})
        await cluster.wait(15)
        assert not running(cluster)
        assert ([each.others for each in cluster.records().values()], cluster.reason()) == (
            [record.others],
            "Replicated",
        )
        assert record.replica in cluster.world.homes

    run(story, tmp_path, World(3, 3, shape, zones=2, rule=rule))


def test_a_job_beside_a_database_guides_its_replica_but_does_not_hold_it_up(tmp_path):
    async def story(cluster):
        record = await cluster.replicated()
        [third] = cluster.hosts.keys() - {record.node, record.replica}
        kind, _, spec = list(application(Shape.CRON_JOB))[-1]
        spec["jobTemplate"]["spec"]["template"]["spec"]["nodeSelector"] = {HOSTNAME: third}
        cluster.create(kind, "dump", spec | {"suspend": True})
        await cluster.until(lambda: [each.others for each in cluster.records().values()] == [(third,)])

        cluster.plane.cordon(third)
        cluster.plane.cordon(record.node)
        cluster.plane.delete(PODS, cluster.member.objects(PODS)[0])
        await cluster.until(lambda: running(cluster) == [record.replica])

    run(story, tmp_path, World(3, 3, Shape.DEPLOYMENT))


def test_pods_that_have_no_node_now_do_not_hold_up_a_promotion(tmp_path):
    async def story(cluster):
        await cluster.replicated()
        [(kind, workload)] = cluster.workloads()
        cluster.member.put(kind, workload | {"spec": workload["spec"] | {"replicas": 2}})
        await cluster.wait(12)
        assert (len(running(cluster)), cluster.reason()) == (1, Reason.REPLICATED)
        await cluster.lose_node()

    run(story, tmp_path, World(3, 3, Shape.DEPLOYMENT, rule=Rule.HOST_PORT))


def test_a_job_that_waits_for_the_end_of_its_pod_continues_after_a_promotion(tmp_path, monkeypatch):
    monkeypatch.setattr(data_machines, "JOB_SECONDS", 1000)

    async def story(cluster):
        [(kind, cron_job)] = cluster.workloads()
        cluster.plane.delete(kind, cron_job)
        spec = workload(APPLICATION, 1, volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}])
        spec["template"]["spec"]["restartPolicy"] = "Never"
        policy = {"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]}]}
        job = {"template": spec["template"], "backoffLimit": 0, "podReplacementPolicy": "Failed"}
        cluster.create(named("jobs.batch"), "import", job | {"podFailurePolicy": policy})
        await cluster.lose_node()

    run(story, tmp_path, World(3, 3, Shape.CRON_JOB))


def test_the_condition_says_which_of_two_claims_gets_the_only_room(tmp_path):
    async def story(cluster):
        await cluster.until(lambda: len(running(cluster)) == 2)
        assert set(running(cluster)) == {"node-4"}
        for name in ("node-2", "node-3"):
            cluster.plane.set_cpus(name, 1)
        await cluster.wait(12)
        assert reasons(cluster) == [Reason.POD_CANNOT_MOVE, Reason.REPLICATED]
        [lucky] = (name_of(each) for each in cluster.claims() if survival_of(each).reason == Reason.REPLICATED)

        cluster.set_power("node-4", on=False)
        await cluster.wait(35)
        assert [list(each.folders) for each in cluster.hosts["node-1"].processes.values()] == [[lucky]]
        assert Reason.WAITING_FOR_NODE in reasons(cluster)

        cluster.plane.set_cpus("node-2", 12)
        await cluster.until(lambda: len(running(cluster)) == 2)

    run(story, tmp_path, World(4, 3, Shape.TWO_LARGE))


def test_a_claim_that_would_wait_for_its_peers_says_so(tmp_path):
    async def story(cluster):
        await cluster.until(lambda: reasons(cluster) == [Reason.WAITS_FOR_PEERS] * 3)

    run(story, tmp_path, World(3, 3, Shape.QUORUM))


@pytest.mark.parametrize("has_image", [True, False], ids=["a third node has it", "no other node has it"])
def test_a_replica_leaves_a_node_without_the_image_only_for_one_with_it(tmp_path, monkeypatch, has_image):
    """A Node lists only its largest images, so only a Pod can tell."""
    policies, with_image = set(), set()

    async def pull_images(_client, _key, name, pull):
        policies.add(pull.policy)
        return "" if name in with_image else "cannot pull db: ErrImageNeverPull"

    monkeypatch.setattr(images, "pull_images", pull_images)

    async def story(cluster):
        record = await cluster.replicated()
        [third] = cluster.hosts.keys() - {record.node, record.replica}
        with_image.update([third] * has_image)
        cluster.change_templates(containers=[{"name": APPLICATION, "image": "db", "imagePullPolicy": "Never"}])
        await cluster.wait(5)
        for stored in cluster.member.objects(NODES):
            cluster.plane.change(NODES, stored, "status", images=[{"names": ["other"]}])
        await cluster.wait(15)
        expected = (Reason.REPLICATED, (third,)) if has_image else (Reason.IMAGE_MISSING, record.others)
        assert (cluster.reason(), *(each.others for each in cluster.records().values())) == expected
        assert policies == {"Never"}

    run(story, tmp_path)


def etcd_reports(**members: MemberState) -> dict[str, str]:
    report = msgspec.json.encode(MemberReport(members)).decode()
    return {MEMBER_REPORTS: msgspec.json.encode(dict.fromkeys(members, report)).decode()}


def test_a_claim_on_the_only_member_of_etcd_is_at_risk_although_there_are_three_masters(tmp_path):
    async def story(cluster):
        record = await cluster.replicated()
        annotations = etcd_reports(**{record.node: MemberState.HEALTHY})
        cluster.plane.create(LEASES, {"name": "api", "namespace": "kube-system", "annotations": annotations}, spec={})
        await cluster.until(lambda: cluster.reason() == Reason.ON_ONLY_MASTER)

    run(story, tmp_path)


@pytest.mark.parametrize(
    ("masters", "members", "always", "now"),
    [
        ("a", "abc", "a", "a"),
        ("a", "abE", "a", "ab"),
        ("ab", "abc", "", ""),
        ("abc", "", "", ""),
        ("ab", "", "ab", "ab"),
    ],
)
def test_the_nodes_that_the_api_needs(masters, members, always, now):
    """The member E is a host without a Node, and is down."""
    nodes = [node(name) for name in "abcd"]
    for each in nodes:
        each["metadata"]["labels"] |= {CONTROL_PLANE_LABEL: ""} if name_of(each) in masters else {}
    states = {name: MemberState.SILENT if name == "E" else MemberState.HEALTHY for name in members}
    plane = read_control_plane(nodes, [{"metadata": {"annotations": etcd_reports(**states)}, "spec": {}}])
    assert ["".join(filter(needs, "abcd")) for needs in (plane.always_needs, plane.needs_now)] == [always, now]


def owned(kind: str, name: str, owner: dict | None = None, **fields) -> dict:
    owners = [{"uid": owner["metadata"]["uid"], "controller": True}] if owner else []
    metadata = {"name": name, "namespace": "shop", "uid": name, "ownerReferences": owners}
    return {"apiVersion": "v1" if kind == "Pod" else "apps/v1", "kind": kind, "metadata": metadata, **fields}


@pytest.mark.parametrize(
    ("phases", "expected"),
    [({}, "new"), ({"old": "Running", "new": "Pending"}, "old"), ({"old": "Running", "new": "Running"}, "new")],
)
def test_the_pod_that_returns_in_a_rollout(phases, expected):
    specs = {zone: {"template": pod("db", "data", nodeSelector={"zone": zone})} for zone in ("old", "new")}
    deployment = owned("Deployment", "db", spec=specs["new"])
    sets = {name: owned("ReplicaSet", name, deployment, spec=spec | {"replicas": 1}) for name, spec in specs.items()}
    pods = [
        owned("Pod", f"{name}-1", sets[name], spec=specs[name]["template"]["spec"], status={"phase": phase})
        for name, phase in phases.items()
    ]
    found = successors_of(["data"], pods, [deployment, *sets.values()], Admission())
    assert [each["spec"]["nodeSelector"]["zone"] for each in found.needed] == [expected]


def test_a_template_gets_the_requests_of_a_limit_range_and_the_priority_of_its_class():
    limits = {"metadata": {"name": "l"}, "spec": {"limits": [{"type": "Container", "defaultRequest": {"cpu": "3"}}]}}
    high = {"metadata": {"name": "high"}, "value": 9}
    admission = Admission(limit_ranges=lambda _: [limits], priority_classes=lambda: [high])

    def obstacle(**spec):
        wanted = pod("db") | {"spec": admission.apply({"containers": [{"name": "db"}], **spec}, "shop")}
        return NodeTrial(Site(nodes=[node("a")], pods=[pod("web", cpu="2", nodeName="a")]), "a", Devices(), ()).admit(
            [wanted]
        )

    assert ("Insufficient cpu" in obstacle(), obstacle(priorityClassName="high")) == (True, "")


def test_a_device_serves_only_one_of_two_pods():
    request = {"name": "gpu", "exactly": {"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 1}}
    spec = {
        "driver": "gpu",
        "nodeName": "a",
        "pool": {"name": "a", "resourceSliceCount": 1},
        "devices": [{"name": "0"}],
    }
    devices = Devices(
        templates=[owned("ResourceClaimTemplate", "gpu", spec={"spec": {"devices": {"requests": [request]}}})],
        classes=[{"metadata": {"name": "gpu", "creationTimestamp": ""}, "spec": {}}],
        slices=[{"spec": spec}],
    )
    wanted = [pod("db", resourceClaims=[{"name": "gpu", "resourceClaimTemplateName": "gpu"}])]
    first, second = (NodeTrial(Site(nodes=[node("a"), node("b")]), name, devices, ()) for name in "ab")
    assert [bool(trial.admit(wanted)) for trial in (first, first, second)] == [False, True, True]


def test_a_replica_that_only_the_api_server_cannot_reach_is_not_called_silent(tmp_path):
    async def story(cluster):
        record = await cluster.replicated()
        cluster.network.cuts[API, record.replica] = 1
        await cluster.wait(20)
        assert "the API server cannot reach its kubelet" in survival_of(cluster.claims()[0]).message
        cluster.set_power(record.replica, on=False)
        await cluster.until(lambda: "does not respond" in survival_of(cluster.claims()[0]).message)

    run(story, tmp_path, World(4, 3))


def front_ends(cluster: Cluster) -> set[str]:
    return {name_of(pod) for pod in cluster.member.objects(PODS) if workload_of(pod) == FRONT_END}


async def spread_front_ends(cluster: Cluster, **pod: object) -> set[str]:
    """Give each of three nodes a front end, and return their names."""
    web = cluster.member.get(DEPLOYMENTS, FRONT_END, NAMESPACE)
    web["spec"]["template"]["spec"] |= pod
    cluster.member.put(DEPLOYMENTS, web | {"spec": web["spec"] | {"replicas": 3}})
    await cluster.wait(10)
    assert sorted(running(cluster, FRONT_END)) == sorted(cluster.hosts)
    return front_ends(cluster)


@pytest.mark.parametrize("has_volume", [True, False], ids=["with the database", "alone"])
def test_a_front_end_has_a_stand_in_until_its_dead_node_returns(tmp_path, has_volume):
    async def story(cluster):
        record = await cluster.replicated()
        dead, before = record.node if has_volume else record.replica, await spread_front_ends(cluster)
        cluster.set_power(dead, on=False)
        await cluster.until(lambda: len(running(cluster, FRONT_END)) == 3 and running(cluster))
        assert cluster.member.get(NODES, dead)["spec"]["taints"] == [SILENT_TAINT], "Kubernetes has not noticed yet"
        await cluster.wait(3)
        status = cluster.member.get(DEPLOYMENTS, FRONT_END, NAMESPACE)["status"]
        assert (status["replicas"], status["readyReplicas"], len(front_ends(cluster) - before)) == (3, 3, 1)

        cluster.set_power(dead, on=True)
        await cluster.until(lambda: not cluster.member.get(NODES, dead)["spec"].get("taints"))
        await cluster.until(lambda: front_ends(cluster) == before)

    run(story, tmp_path, World(3, 3, has_front_end=True))


def test_a_stand_in_becomes_the_replica_when_kubernetes_evicts_its_pod(tmp_path):
    async def story(cluster):
        record = await cluster.replicated()
        before = await spread_front_ends(cluster)
        cluster.set_power(record.replica, on=False)
        await cluster.until(lambda: front_ends(cluster) > before)
        during = front_ends(cluster)
        await cluster.wait(360)
        cluster.set_power(record.replica, on=True)
        await cluster.wait(15)
        assert front_ends(cluster) < during
        assert len(running(cluster, FRONT_END)) == len(front_ends(cluster)) == 3
        assert record.replica not in running(cluster, FRONT_END)

    run(story, tmp_path, World(3, 3, has_front_end=True))


def test_a_front_end_without_room_elsewhere_outlasts_a_partition(tmp_path):
    async def story(cluster):
        record = await cluster.replicated()
        port = {"name": FRONT_END, "image": FRONT_END, "ports": [{"containerPort": 80, "hostPort": 80}]}
        before = await spread_front_ends(cluster, containers=[port])
        processes = list(cluster.hosts[record.replica].processes.values())
        cluster.network.cuts.update([(record.replica, API), (API, record.replica)])
        await cluster.until(lambda: front_ends(cluster) > before)
        await cluster.wait(40)
        cluster.network.cuts.clear()
        await cluster.until(lambda: front_ends(cluster) == before)
        assert all(any(old is new for new in cluster.hosts[record.replica].processes.values()) for old in processes)

    run(story, tmp_path, World(3, 3, has_front_end=True))


@pytest.mark.parametrize("has_volume", [True, False], ids=["with the database", "alone"])
def test_a_stopped_kubelet_starts_no_second_front_end(tmp_path, has_volume):
    async def story(cluster):
        record = await cluster.replicated()
        before = await spread_front_ends(cluster)
        cluster.faults["kubelet", record.node if has_volume else record.replica] = 1
        cluster.follow_faults()
        await cluster.wait(30)
        cluster.end_leader(1.0)
        await cluster.wait(30)
        assert front_ends(cluster) == before

    run(story, tmp_path, World(3, 3, has_front_end=True))


DEFAULT = {
    "key": "node.kubernetes.io/unreachable",
    "operator": "Exists",
    "effect": "NoExecute",
    "tolerationSeconds": 300,
}


@pytest.mark.parametrize(
    ("spec", "leaves"),
    [
        ({"volumes": [{"name": "cache", "emptyDir": {}}], "tolerations": [{"key": "gpu", "operator": "Exists"}]}, True),
        ({"tolerations": [DEFAULT]}, False),
        ({"tolerations": [{"operator": "Exists", "effect": "NoSchedule"}]}, False),
        ({"nodeName": "a"}, False),
        ({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]}, False),
        ({"volumes": [{"name": "data", "nfs": {"server": "files"}}]}, False),
        ({"volumes": [{"name": "data", "hostPath": {"path": "/data"}}]}, False),
    ],
)
def test_which_pods_leave_a_dead_node_early(spec, leaves):
    admitted = spec | {"nodeName": "a", "tolerations": [*spec.get("tolerations", ()), DEFAULT]}
    assert may_leave({"metadata": {}, "spec": admitted}, {"spec": spec}) is leaves
