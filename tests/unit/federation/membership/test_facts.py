"""A member's nodes and Pods are counted page by page, in either order."""

from typing import Any

import pytest

from federation.membership.abilities import abilities_of
from federation.membership.facts import Nodes, Pods, facts_of
from federation.membership.gitops import gitops_warnings


def node(name: str, *, ready: bool = True, zone: str = "a", cpu: str = "4", **spec: Any) -> dict[str, Any]:
    labels = {"topology.kubernetes.io/zone": zone, "topology.kubernetes.io/region": "north"}
    conditions = [{"type": "Ready", "status": str(ready)}]
    status = {"conditions": conditions, "allocatable": {"cpu": cpu, "memory": "1Gi", "pods": "10"}}
    return {"metadata": {"name": name, "labels": labels}, "spec": spec, "status": status}


def pod(on: str, *requests: dict[str, str]) -> dict[str, Any]:
    containers = [{"name": str(at), "resources": {"requests": one}} for at, one in enumerate(requests)]
    return {"metadata": {"name": "p"}, "spec": {"nodeName": on, "containers": containers}}


def test_free_capacity_counts_only_schedulable_nodes() -> None:
    pods, nodes = Pods(), Nodes()
    pods.count([pod("one", {"cpu": "250m", "memory": "64Mi"}, {"cpu": "1"}), pod("away", {"cpu": "3"})])
    nodes.count([node("one"), node("away", ready=False, zone="b")])
    pods.count([pod("two", {"cpu": "nonsense"}), pod("cordoned", {"cpu": "3"}), pod("", {"cpu": "3"})])
    nodes.count([node("two", zone="", cpu="1500m"), node("cordoned", unschedulable=True)])

    found = facts_of("v1.36.2", [], nodes, pods)

    assert found["nodes"] == {"total": 4, "ready": 3, "cordoned": 1}
    assert (found["zones"], found["region"]) == (["a", "b"], "north")
    assert found["resources"] == {
        "allocatable": {"cpu": "5500m", "memory": str(2 * 2**30)},
        "requested": {"cpu": "1250m", "memory": str(64 * 2**20)},
        "pods": 18,
    }


def test_member_without_nodes_has_no_capacity_and_no_region() -> None:
    found = facts_of("v1.36.2", [], Nodes(), Pods())

    assert (found["zones"], found["region"], found["resources"]["pods"]) == ([], "", 0)
    assert found["resources"]["allocatable"] == {"cpu": "0", "memory": "0"}


def test_abilities_follow_from_the_reported_facts():
    def abilities(mode="Push", **status):
        found = abilities_of({"metadata": {"name": "east"}, "spec": {"syncMode": mode}, "status": status})
        return found.backups, found.warm_standby, found.fencing, len(found.limits)

    apis = [{"groupVersion": "backup.hanse.io/v1alpha1", "kinds": ["BackupSchedule"]}]
    assert abilities(apis=apis) == (True, True, True, 0)
    assert abilities(apis=apis, upstream=True) == (True, False, False, 3)
    assert abilities("Pull", apis=apis, upstream=True) == (True, False, False, 2)
    assert abilities() == abilities(apis=[{"groupVersion": "v1", "kinds": ["Pod"]}]) == (False, False, False, 1)


def flux(controller, **more):
    return {f"{controller}.toolkit.fluxcd.io/name": "shop", f"{controller}.toolkit.fluxcd.io/namespace": "flux", **more}


TRACKING_ID, FEDERATED = "argocd.argoproj.io/tracking-id", {"federation.hanse.io/managed": "true"}
INSTANCE = {"app.kubernetes.io/instance": "shop"}


@pytest.mark.parametrize(
    ("metadata", "tool"),
    [
        ({"labels": flux("kustomize")}, "Flux's Kustomization flux/shop"),
        ({"labels": flux("helm")}, "Flux's HelmRelease flux/shop"),
        ({"labels": flux("kustomize"), "annotations": {"kustomize.toolkit.fluxcd.io/ssa": "Ignore"}}, ""),
        ({"labels": flux("kustomize"), "ownerReferences": [{"kind": "Database"}]}, ""),
        ({"labels": flux("helm", **FEDERATED)}, ""),
        (
            {"labels": flux("helm", **FEDERATED), "managedFields": [{"manager": "helm-controller"}]},
            "Flux's HelmRelease flux/shop",
        ),
        ({"annotations": {TRACKING_ID: "shop:apps/Deployment:shop/web"}}, "Argo CD's Application shop"),
        ({"annotations": {TRACKING_ID: "shop:/Service:shop/web"}}, ""),
        ({"labels": INSTANCE, "managedFields": [{"manager": "argocd-controller"}]}, "Argo CD's Application shop"),
        ({"labels": INSTANCE, "managedFields": [{"manager": "helm"}]}, ""),
    ],
)
def test_a_tool_that_applies_directly_to_the_member_is_named(metadata, tool):
    warnings = gitops_warnings([{"kind": "Deployment", "metadata": {"name": "web", **metadata}}], "east")
    assert [line.partition(" applies Deployment web directly")[0] for line in warnings] == [tool] * bool(tool)
