"""Members of a single-host federation through the command line: join, facts, DNS, failure and leave."""

import base64
import contextlib
import gzip
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from cluster.testing import control_plane
from tests.federations.templates import stateful_set
from tests.integration.federation.command import federate
from tests.integration.federation.processes import Endpoint
from tests.integration.federation.published_services import World, balance, serve, template
from tests.kubectl import needs_kubectl
from tests.ports import free_port
from tests.waiting import eventually


def cluster(home: Path, name: str) -> dict[str, Any]:
    return next((member for member in federate(home, "status")["clusters"] if member["name"] == name), {})


@pytest.fixture(scope="module")
def dns_port() -> int:
    return free_port()


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory, dns_port: int) -> Iterator[Endpoint]:
    home = tmp_path_factory.mktemp("home")
    api = free_port()
    endpoint = Endpoint(home, f"https://127.0.0.1:{api}", home / "federations" / "world" / "kubeconfig")
    ports = (f"--secure-port={api}", f"--dns-port={dns_port}")
    assert federate(home, "init", "world", "--dns-zone=world.example", *ports)["federation"] == "world"
    try:
        yield endpoint
    finally:
        federate(home, "destroy", "world")


@needs_kubectl
def test_member_joins_is_viewed_fails_and_leaves(host: Endpoint, dns_port: int) -> None:
    with contextlib.ExitStack() as running:
        member = running.enter_context(control_plane(hollow_nodes=2))
        joined = federate(host.home, "join", "one", f"--kubeconfig={member.kubeconfig}")
        assert (joined["cluster"], joined["phase"]) == ("one", "Ready")
        assert cluster(host.home, "one")["phase"] == "Ready"
        eventually(
            lambda: cluster(host.home, "one").get("nodes") == {"total": 2, "ready": 2, "cordoned": 0}, "nodes are known"
        )
        assert "one" in host.did("get", "clusters")
        assert cluster(host.home, "one")["version"].startswith("v1.")
        nodes = host.did("get", "nodes", "-o", "name").split()
        assert len(nodes) == 2
        spare(host)
        plan = federate(host.home, "upgrade", "--members", "--dry-run")
        assert (plan["steps"], list(plan["skipped"])) == ([], ["one"])
        assert "from this machine" in federate(host.home, "upgrade", "--member=one", code=2)["what"]
        publish(World(host, dns_port, {"one": Endpoint(host.home, member.url, member.kubeconfig)}))
    eventually(lambda: cluster(host.home, "one").get("phase") == "Unreachable", "the member is given up")
    offline = '{.status.conditions[?(@.type=="Offline")].status}'
    assert host.did("get", "cluster", "one", "-o", f"jsonpath={offline}") == "True"
    assert federate(host.home, "leave", "one", code=4)["event"] == "error"
    assert federate(host.home, "leave", "one", "--force")["left"]
    assert cluster(host.home, "one") == {}


def publish(world: World) -> None:
    """The name server's process serves a Service, and the maintenance commands find nothing to change."""
    template(world, "web", "LoadBalancer")
    balance(world, "one", "web", "192.0.2.1")
    serve(world, "one", "web")
    world.answers(["192.0.2.1"])
    home = world.host.home
    assert federate(home, "dns", "status", "--pending") == {"steps": []}
    assert federate(home, "retained", "list")["retained"] == []
    assert federate(home, "retained", "delete", "--all", "--cluster=one")["deleted"] == []
    [rebalanced] = federate(home, "rebalance", "service/web", "--namespace=shop")["objects"]
    assert (rebalanced["before"], rebalanced["after"]) == ("one", "one")
    assert federate(home, "upgrade")["restarted"] == []


def spare(host: Endpoint) -> None:
    assert federate(host.home, "cordon", "one") == {"cluster": "one", "cordoned": True, "changed": True}
    assert federate(host.home, "cordon", "one")["changed"] is False
    assert federate(host.home, "taint", "one", "night:NoSchedule", "gpu=no:NoSchedule")["taints"] == [
        "night:NoSchedule",
        "gpu=no:NoSchedule",
    ]
    spared = cluster(host.home, "one")
    assert (spared["cordoned"], spared["taints"]) == (True, ["night:NoSchedule", "gpu=no:NoSchedule"])
    assert federate(host.home, "taint", "one", "night-", "gpu-")["taints"] == []
    assert federate(host.home, "taint", "one", "night-", code=2)["what"] == "cluster one has no such taint"
    assert federate(host.home, "uncordon", "one")["changed"] is True
    assert federate(host.home, "cordon", "missing", code=2)["what"] == "cluster missing not found"


def test_failed_join_and_leave_report_the_reason(host: Endpoint, tmp_path: Path) -> None:
    (tmp_path / "broken").write_text("{}")
    message = federate(host.home, "join", "two", f"--kubeconfig={tmp_path / 'broken'}", code=2)
    assert message["what"] == "cluster two cannot join"
    dead = {
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
        "clusters": [{"name": "c", "cluster": {"server": "https://127.0.0.1:1", "insecure-skip-tls-verify": True}}],
        "users": [{"name": "c", "user": {"token": "x"}}],
    }
    (tmp_path / "dead").write_text(json.dumps(dead))
    message = federate(host.home, "join", "two", f"--kubeconfig={tmp_path / 'dead'}", code=1)
    assert (message["what"], "is unreachable" in message["why"]) == ("cluster two could not join", True)
    assert cluster(host.home, "two") == {}
    assert federate(host.home, "leave", "missing", code=2)["why"] == "it is not a member"


@needs_kubectl
def test_the_version_changes_only_if_no_object_needs_the_current_one(host: Endpoint) -> None:
    def minor() -> str:
        return json.loads(host.did("get", "--raw", "/version"))["minor"]

    def set_max_unavailable(value: int) -> str:
        patch = json.dumps({"spec": {"updateStrategy": {"rollingUpdate": {"maxUnavailable": value}}}})
        return host.did("patch", "statefulset/db", "-p", patch, "-o", "jsonpath={.spec.updateStrategy}")

    host.did("create", "-f-", stdin=json.dumps(stateful_set("db", 1)))
    assert "maxUnavailable" in set_max_unavailable(2)
    assert "StatefulSet default/db" in federate(host.home, "upgrade", "--kubernetes=1.36", code=2)["why"]
    assert "maxUnavailable" not in set_max_unavailable(1), "a member with 1.36 would not store it"
    assert federate(host.home, "upgrade", "--kubernetes=1.36")["restarted"] == ["apiserver", "controller-manager"]
    assert minor() == "36"

    manifest = "---\n# Source: a.yaml\napiVersion: networking.k8s.io/v1beta1\nkind: ServiceCIDR\nmetadata: {name: more}"
    release = base64.b64encode(gzip.compress(json.dumps({"manifest": manifest}).encode())).decode()
    host.did("create", "secret", "generic", "sh.helm.release.v1.net.v1", f"--from-literal=release={release}")
    host.did("label", "secret", "sh.helm.release.v1.net.v1", "owner=helm", "status=deployed")
    assert "has ServiceCIDR more" in federate(host.home, "upgrade", "--kubernetes=1.37", code=2)["why"]
    federate(host.home, "upgrade", "--kubernetes=1.37", "--ignore-removed-apis")
    assert minor() == "37"
