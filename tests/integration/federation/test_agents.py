"""Pull-mode members: agent bootstrap, heartbeats, propagation and authorization."""

import base64
import contextlib
import datetime as dt
import functools
import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from cluster.api import resources
from cluster.client.certificate_requests import REQUESTS
from cluster.client.kubeconfig import ClientConfig, load_kubeconfig
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ApiError, NotFound
from cluster.testing import ControlPlane, control_plane
from federation.agent.credentials import load
from federation.api.kinds import SYSTEM_NAMESPACE, VERSION
from federation.api.resources import CLUSTERS, PLACEMENTS
from federation.controllers.member_sync.deletion_brake import CONFIRM
from federation.membership.agents import lease_name
from federation.membership.health import UNREACHABLE_AFTER
from tests.integration.federation.agents import Federation, agent, call, federation
from tests.waiting import eventually


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Federation]:
    with federation(tmp_path_factory.mktemp("home")) as running:
        yield running


@pytest.fixture(scope="module")
def member() -> Iterator[ControlPlane]:
    with control_plane(hollow_nodes=2) as plane:
        yield plane


def test_agent_bootstraps_and_member_becomes_ready_with_facts(
    world: Federation, member: ControlPlane, tmp_path: Path
) -> None:
    invited = world.federate("join", "one", "--pull")
    assert invited["applied"] is False
    token = Path(invited["tokenFile"]).read_text().strip()
    assert token not in str(invited)
    with agent(tmp_path / "agent.log", member.kubeconfig, invited["arguments"]):
        eventually(lambda: world.cluster("one").get("phase") == "Ready", "the member is ready")
        eventually(
            lambda: world.cluster("one").get("nodes") == {"total": 2, "ready": 2, "cordoned": 0},
            "the member reports its nodes",
        )
        cluster = world.call(lambda client: client.get(CLUSTERS, "one"))
        login = load_kubeconfig(member.kubeconfig)
        system = call(login, lambda client: client.get(resources.NAMESPACES, "kube-system"))
        assert cluster["spec"]["uid"] == system["metadata"]["uid"]
        assert token not in (tmp_path / "agent.log").read_text()
    eventually(lambda: world.cluster("one").get("phase") == "Unreachable", "the member is given up")


def test_objects_are_propagated_to_and_deleted_from_a_pull_mode_member(
    world: Federation, member: ControlPlane, tmp_path: Path
) -> None:
    invited = world.federate("join", "one", "--pull")
    login = load_kubeconfig(member.kubeconfig)
    secrets, maps = resources.SECRETS, resources.CONFIG_MAPS

    def existing(resource: resources.Resource, name: str) -> dict[str, Any]:
        with contextlib.suppress(NotFound):
            return call(login, lambda client: client.get(resource, name, namespace="default"))
        return {}

    def make(resource: resources.Resource, name: str, **fields: Any) -> None:
        obj = {"apiVersion": "v1", "kind": resource.kind, "metadata": {"name": name, "namespace": "default"}, **fields}
        world.call(lambda client: client.create(resource, obj))

    with agent(tmp_path / "agent.log", member.kubeconfig, invited["arguments"]):
        eventually(lambda: world.cluster("one").get("phase") == "Ready", "the member is ready")
        make(maps, "settings", data={"color": "blue"})
        make(secrets, "password", stringData={"word": "one"})
        eventually(lambda: existing(maps, "settings").get("data") == {"color": "blue"}, "the ConfigMap is there")
        eventually(lambda: existing(secrets, "password"), "the Secret is there")
        change = {"stringData": {"word": "two"}}
        world.call(lambda client: client.patch(secrets, "password", change, namespace="default"))
        eventually(lambda: existing(secrets, "password")["data"]["word"] == "dHdv", "the Secret follows")

        def placement() -> dict[str, Any]:
            return world.call(lambda client: client.get(PLACEMENTS, "secret-password", namespace="default"))

        eventually(lambda: states(placement()) == {"one": "Applied"}, "the entry is reported")
        assert [one["status"] for one in placement()["status"]["conditions"] if one["type"] == "Applied"] == ["True"]
        world.call(lambda client: client.delete(secrets, "password", namespace="default"))
        eventually(lambda: not existing(secrets, "password"), "the Secret is gone")
        log = (tmp_path / "agent.log").read_text()
        assert "Traceback" not in log, log


def states(placement: dict[str, Any]) -> dict[str, str]:
    return {one["name"]: one["state"] for one in (placement.get("status") or {}).get("clusters") or ()}


def wait_for_new_agent(world: Federation, name: str) -> None:
    """Wait for a new heartbeat. The phase alone may still be Ready because of an earlier agent."""
    started = dt.datetime.now(dt.UTC)

    def is_renewed() -> bool:
        with contextlib.suppress(NotFound):
            lease = world.call(lambda it: it.get(resources.LEASES, lease_name(name), namespace=SYSTEM_NAMESPACE))
            return dt.datetime.fromisoformat(lease["spec"]["renewTime"]) > started
        return False

    eventually(is_renewed, "a heartbeat of the new agent")
    eventually(lambda: world.cluster(name).get("phase") == "Ready", "the member is ready")


@pytest.fixture
def agents_login(world: Federation, member: ControlPlane, tmp_path: Path) -> Iterator[ClientConfig]:
    """Yield the credentials that a stolen agent certificate gives. The agent runs, so the member stays Ready."""
    invited = world.federate("join", "one", "--pull")
    with agent(tmp_path / "agent.log", member.kubeconfig, invited["arguments"]):
        wait_for_new_agent(world, "one")
        held = call(load_kubeconfig(member.kubeconfig), lambda client: load(client, "one"))
        assert held is not None
        yield held.config(world.url)


def test_agent_reads_templates_and_only_its_own_secrets(world: Federation, agents_login: ClientConfig) -> None:
    local = {"name": "hidden", "namespace": "default", "labels": {"federation.hanse.io/local": "true"}}
    shared = {"metadata": {"name": "shared", "namespace": "default"}}
    world.call(lambda client: client.create(resources.SECRETS, {"metadata": local, "stringData": {"word": "x"}}))
    world.call(lambda client: client.create(resources.CONFIG_MAPS, shared))

    def placement() -> dict[str, Any]:
        with contextlib.suppress(NotFound):
            return world.call(lambda client: client.get(PLACEMENTS, "configmap-shared", namespace="default"))
        return {}

    eventually(lambda: states(placement()) == {"one": "Applied"}, "it is placed")

    def status(method: str, path: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> int:
        async def requested(client: ApiClient) -> int:
            try:
                await client.request(method, path, body=body, headers=headers)
            except ApiError as error:
                return error.http_code
            return 200

        return call(agents_login, requested)

    merge = {"Content-Type": "application/merge-patch+json"}
    core, ours = "/api/v1", f"/apis/{VERSION}"
    for path in (
        f"{core}/configmaps",
        "/apis/apps/v1/deployments",
        f"{ours}/placements",
        f"{ours}/overridepolicies",
        "/apis/federation/v1beta1/clusters",
        "/apis",
        "/openapi/v3",
    ):
        assert status("GET", path) == 200, path
    for path in (
        f"{core}/secrets",
        f"{core}/namespaces/default/secrets",
        f"{core}/namespaces/default/secrets/hidden",
        f"{core}/namespaces/federation-system/secrets/cluster-two",
        f"{core}/namespaces/kube-system/secrets",
        f"{core}/pods",
        f"{core}/nodes",
        f"{core}/events",
        f"{core}/namespaces/kube-system/configmaps",
        "/apis/certificates.k8s.io/v1/certificatesigningrequests",
        "/apis/coordination.k8s.io/v1/leases",
        "/apis/metrics.k8s.io/v1beta1/nodes",
    ):
        assert status("GET", path) == 403, path
    writes = [
        ("POST", f"{core}/namespaces/default/configmaps", b'{"metadata":{"name":"x"}}'),
        ("PATCH", "/apis/federation/v1beta1/clusters/one", b'{"spec":{"unschedulable":true}}'),
        ("PATCH", f"{ours}/namespaces/default/placements/configmap-shared", b'{"spec":{"suspended":true}}'),
        ("DELETE", f"{ours}/namespaces/default/placements/configmap-shared", None),
        ("DELETE", "/apis/federation/v1beta1/clusters/one", None),
        ("PATCH", "/apis/federation/v1beta1/clusters/one/status", b'{"status":{"phase":"Unreachable","region":"x"}}'),
        ("PATCH", "/apis/coordination.k8s.io/v1/namespaces/federation-system/leases/cluster-two", b'{"spec":{}}'),
        (
            "POST",
            "/apis/coordination.k8s.io/v1/namespaces/federation-system/leases",
            b'{"metadata":{"name":"cluster-two","labels":{"federation.hanse.io/heartbeat":"two"}}}',
        ),
        (
            "POST",
            "/apis/certificates.k8s.io/v1/certificatesigningrequests",
            b'{"metadata":{"name":"x"},"spec":{"request":"eA==","signerName":"a.b/c","usages":["client auth"]}}',
        ),
        (
            "PATCH",
            f"{ours}/namespaces/default/placements/configmap-shared/status",
            b'{"status":{"clusters":[{"name":"two","state":"Gone"}]}}',
        ),
    ]
    for method, path, body in writes:
        assert status(method, path, body, merge if method == "PATCH" else {}) in (400, 403, 422), path
    assert status("PATCH", "/apis/federation/v1beta1/clusters/one/status", b'{"status":{"region":"r"}}', merge) == 200
    confirmed = {"metadata": {"annotations": {CONFIRM: "yes"}}}
    world.call(lambda client: client.patch(CLUSTERS, "one", confirmed))
    for value, code in ((b'"no"', 403), (b"null", 200)):
        body = b'{"metadata":{"annotations":{"%s":%s}}}' % (CONFIRM.encode(), value)
        assert status("PATCH", "/apis/federation/v1beta1/clusters/one", body, merge) == code
    own = b'{"status":{"clusters":[{"name":"one","state":"Applied"}],"observedGeneration":99}}'
    assert status("PATCH", f"{ours}/namespaces/default/placements/configmap-shared/status", own, merge) == 200
    assert placement()["status"]["observedGeneration"] != 99
    assert status("GET", f"{core}/namespaces/default/secrets/hidden", headers={"Impersonate-User": "admin"}) == 403


def test_pull_mode_member_leaves_and_rejoins_under_another_name(
    world: Federation, member: ControlPlane, tmp_path: Path
) -> None:
    login = load_kubeconfig(member.kubeconfig)
    invited = world.federate("join", "one", "--pull")
    with agent(tmp_path / "one.log", member.kubeconfig, invited["arguments"]) as running:
        wait_for_new_agent(world, "one")
        assert world.federate("leave", "one")["remains"] == []
        assert not Path(invited["tokenFile"]).exists()
        eventually(lambda: running.poll() == 0, "the agent ends")
    assert world.cluster("one") == {}
    leases = world.call(lambda client: client.list(resources.LEASES, namespace="federation-system"))["items"]
    assert not [one for one in leases if one["metadata"]["name"].startswith("cluster-")]
    tokens = world.call(lambda client: client.list(resources.SECRETS, namespace="kube-system"))["items"]
    assert not [one for one in tokens if one["metadata"]["name"].startswith("bootstrap-token-")]

    def namespaces() -> list[str]:
        return [one["metadata"]["name"] for one in call(login, lambda it: it.list(resources.NAMESPACES))["items"]]

    eventually(lambda: "federation-system" not in namespaces(), "the federation's namespace is deleted")
    invited = world.federate(
        "join", "again", "--pull", f"--kubeconfig={member.kubeconfig}", "--image=agent.example/a:1"
    )
    assert invited["applied"]
    assert "federation-system" in namespaces()
    deployments = resources.named("deployments.apps")
    made = call(login, lambda it: it.get(deployments, "federation-agent", namespace="federation-system"))
    assert f"--federation-server={world.url}" in made["spec"]["template"]["spec"]["containers"][0]["args"]
    with agent(tmp_path / "again.log", member.kubeconfig, invited["arguments"]):
        eventually(lambda: world.cluster("again").get("phase") == "Ready", "the member is ready")
    assert world.federate("leave", "again", "--force")["left"]
    assert world.cluster("again") == {}


def test_member_reached_by_a_peer_agent_stays_suspect(world: Federation, member: ControlPlane, tmp_path: Path) -> None:
    remove_all_members(world)
    invited = world.federate("join", "near", "--pull")
    with agent(tmp_path / "near.log", member.kubeconfig, invited["arguments"]):
        eventually(lambda: world.cluster("near").get("phase") == "Ready", "the observer is ready")
        with control_plane() as far:
            world.federate("join", "far", f"--kubeconfig={far.kubeconfig}")
            eventually(lambda: world.cluster("far").get("phase") == "Ready", "the other one, too")
            config = json.loads(base64.b64decode(secret(world)["data"]["kubeconfig"]))
            known = config["clusters"][0]["cluster"]
            known["server"] = "https://127.0.0.1:1"  # simulates a network partition
            known.pop("extensions", None)  # they list all masters
            change = {"data": {"kubeconfig": base64.b64encode(json.dumps(config).encode()).decode()}}
            began = time.monotonic()
            world.call(lambda it: it.patch(resources.SECRETS, "cluster-far", change, namespace="federation-system"))
            eventually(lambda: world.cluster("far").get("phase") == "Suspect", "it is missed")
            while time.monotonic() - began < UNREACHABLE_AFTER + 4:
                assert world.cluster("far").get("phase") in ("Ready", "Suspect")
        eventually(lambda: world.cluster("far").get("phase") == "Unreachable", "it becomes Unreachable")
    world.federate("leave", "far", "--force")
    world.federate("leave", "near", "--force")


def remove_all_members(world: Federation) -> None:
    """Unregister all members, because earlier tests may have registered the same cluster."""
    for cluster in world.call(lambda it: it.list(CLUSTERS))["items"]:
        world.federate("leave", cluster["metadata"]["name"], "--force")


def secret(world: Federation) -> dict[str, Any]:
    return world.call(lambda it: it.get(resources.SECRETS, "cluster-far", namespace="federation-system"))


CUTS = 2


def test_repeatedly_partitioned_member_catches_up_without_leftovers(
    world: Federation, member: ControlPlane, tmp_path: Path
) -> None:
    remove_all_members(world)
    invited = world.federate("join", "edge", "--pull")
    login, maps = load_kubeconfig(member.kubeconfig), resources.CONFIG_MAPS

    def copies() -> set[str]:
        return {one["metadata"]["name"] for one in call(login, lambda it: it.list(maps, namespace="default"))["items"]}

    def change(made: str, deleted: str) -> None:
        metadata = {"name": made, "namespace": "default"}
        world.call(lambda it: it.create(maps, {"metadata": metadata}))
        if deleted:
            world.call(lambda it: it.delete(maps, deleted, namespace="default"))

    def caught_up(there: str, gone: str) -> bool:
        return there in copies() and gone not in copies()

    def count(resource: resources.Resource, namespace: str = "") -> int:
        return len(world.call(lambda it: it.list(resource, namespace=namespace))["items"])

    def residue() -> tuple[int, ...]:
        systems = ("federation-system", "kube-system")
        return (count(REQUESTS), count(resources.LEASES), *(count(resources.SECRETS, one) for one in systems))

    before: tuple[int, ...] = ()
    names = ["", *(f"round-{number}" for number in range(CUTS + 1))]
    for number in range(1, len(names)):
        with agent(tmp_path / "log", member.kubeconfig, invited["arguments"]) as running:
            eventually(lambda: world.cluster("edge").get("phase") == "Ready", "the member is ready")
            if before:
                last = functools.partial(caught_up, names[number - 1], names[number - 2])
                eventually(last, "what changed meanwhile has changed there")
            before = before or residue()
            running.kill()
            running.wait()
        change(names[number], names[number - 1])
    assert residue() == before
    world.federate("leave", "edge", "--force")
