"""
End-to-end propagation to non-Hanse members: old versions without server-side apply or newer API groups, a member with a
mutating webhook, and one with clock skew.
"""

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any

import pytest

from cluster.api.resources import CONFIG_MAPS, DEPLOYMENTS, SERVICES, Resource, named
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, NotFound
from federation.api.resources import DNS_RECORD_SETS, PLACEMENTS, placement_name
from federation.placement.rendering.render import MANAGED
from tests.fakes.fake_member import FakeMember
from tests.fakes.member.peculiarities import Peculiarities, old_cluster
from tests.federations.simulated.settling import settle
from tests.federations.simulated.stack import Stack, running_federation
from tests.waiting import until

BUDGETS = named("poddisruptionbudgets.policy")
SIDECAR = {"name": "mesh", "image": "mesh:1"}
FLAGS = ("--federation-name=world", "--dns-zone=world.example")


@pytest.fixture
async def federation(tmp_path: Path) -> AsyncIterator[Stack]:
    behaves = {
        "new": Peculiarities(load_balancer="192.0.2.1"),
        "old": old_cluster(),
        "odd": Peculiarities(sidecar=SIDECAR, clock_skew=86400.0, aggregated_discovery=False, watch_list=False),
    }
    behaves["old"].load_balancer = "192.0.2.2"
    async with running_federation(tmp_path, behaves, *FLAGS) as stack:
        yield stack


def obj(kind: str, name: str, version: str = "v1", **content: Any) -> Object:
    metadata = {"name": name, "namespace": "default", **content.pop("metadata", {})}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **content}


def deployment(replicas: int = 6, image: str = "web:1") -> Object:
    labels = {"app": "web"}
    pod = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "main", "image": image}]}}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": pod}
    return obj("Deployment", "web", "apps/v1", spec=spec)


def service() -> Object:
    return obj("Service", "web", spec={"type": "LoadBalancer", "selector": {"app": "web"}, "ports": [{"port": 80}]})


def there(member: FakeMember, resource: Resource, name: str = "web") -> Object:
    found = member.get(resource, name, "default")
    assert found is not None, f"{member.name} has no {resource.kind} {name}"
    return found


def everywhere(federation: Stack, resource: Resource, name: str, holds: Callable[[Object], bool]) -> bool:
    copies = [member.get(resource, name, "default") for member in federation.members.values()]
    return all(copy is not None and holds(copy) for copy in copies)


def is_managed(copy: Object) -> bool:
    return (copy["metadata"].get("labels") or {}).get(MANAGED) == "true"


def nowhere(federation: Stack, resource: Resource, name: str) -> bool:
    return all(member.get(resource, name, "default") is None for member in federation.members.values())


async def placed(api: ApiClient, group: str, kind: str, name: str) -> dict[str, str]:
    """Return the state of each member from the Placement's status."""
    with contextlib.suppress(NotFound):
        found = await api.get(PLACEMENTS, placement_name(group, kind, name), namespace="default")
        return {one["name"]: one.get("state", "") for one in (found.get("status") or {}).get("clusters") or ()}
    return {}


async def test_objects_are_created_updated_and_deleted_in_old_and_unusual_members(federation: Stack) -> None:
    api = federation.api
    await api.create(DEPLOYMENTS, deployment())
    await api.create(CONFIG_MAPS, obj("ConfigMap", "web", data={"a": "1"}))
    await until(
        lambda: everywhere(federation, DEPLOYMENTS, "web", lambda copy: copy["status"].get("readyReplicas") == 2),
        "two replicas run everywhere",
    )

    async def ready() -> bool:
        return ((await api.get(DEPLOYMENTS, "web", namespace="default")).get("status") or {}).get("readyReplicas") == 6

    await until(ready, "the template knows six that are ready")
    change = {"spec": {"template": {"spec": {"containers": [{"name": "main", "image": "web:2"}]}}}}
    await api.patch(DEPLOYMENTS, "web", change, namespace="default", patch_type="strategic")
    await until(
        lambda: everywhere(
            federation,
            DEPLOYMENTS,
            "web",
            lambda copy: copy["spec"]["template"]["spec"]["containers"][0]["image"] == "web:2",
        ),
        "the new image is everywhere",
    )
    mesh = [
        one["name"] for one in there(federation.members["odd"], DEPLOYMENTS)["spec"]["template"]["spec"]["containers"]
    ]
    assert mesh == ["main", "mesh"]
    await api.patch(CONFIG_MAPS, "web", {"data": {"a": None, "b": "2"}}, namespace="default")
    await until(
        lambda: everywhere(federation, CONFIG_MAPS, "web", lambda copy: copy["data"] == {"b": "2"}),
        "a key is gone and one has come",
    )
    assert not federation.members["old"].writes["apply", "configmaps"]
    for resource in (DEPLOYMENTS, CONFIG_MAPS):
        await api.delete(resource, "web", namespace="default")
    await until(
        lambda: nowhere(federation, DEPLOYMENTS, "web") and nowhere(federation, CONFIG_MAPS, "web"),
        "both are gone everywhere",
    )


async def test_member_that_does_not_serve_a_kind_is_skipped(federation: Stack) -> None:
    budget = obj(
        "PodDisruptionBudget", "web", "policy/v1", spec={"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}}
    )
    await federation.api.create(BUDGETS, budget)
    for name in ("new", "odd"):
        await until(
            lambda name=name: federation.members[name].get(BUDGETS, "web", "default") is not None,
            f"the budget is in {name}",
        )  # type: ignore[misc]
    name = placement_name("policy", "PodDisruptionBudget", "web")

    async def reports_the_old_copy() -> bool:
        found = await federation.api.get(PLACEMENTS, name, namespace="default")
        states = {one["name"]: one.get("state") for one in (found.get("status") or {}).get("clusters") or ()}
        assert states.get("old") != "Applied"
        return "old" in str(found["spec"].get("passedOver")) or "old" in states

    await until(reports_the_old_copy, "the Placement names the old one")
    assert federation.members["old"].get(BUDGETS, "web", "default") is None


async def test_an_equal_object_is_adopted_and_another_is_left_alone(federation: Stack) -> None:
    for name, member in federation.members.items():
        member.put(CONFIG_MAPS, obj("ConfigMap", "equal", data={"a": "1"}))
        member.put(CONFIG_MAPS, obj("ConfigMap", "other", data={"a": f"of {name}"}))
    before = {name: there(member, CONFIG_MAPS, "other") for name, member in federation.members.items()}
    uids = {name: there(member, CONFIG_MAPS, "equal")["metadata"]["uid"] for name, member in federation.members.items()}
    for name in ("equal", "other"):
        await federation.api.create(CONFIG_MAPS, obj("ConfigMap", name, data={"a": "1"}))
    await until(lambda: everywhere(federation, CONFIG_MAPS, "equal", is_managed), "the equal one is ours")

    async def conflict() -> bool:
        return await placed(federation.api, "", "ConfigMap", "other") == dict.fromkeys(federation.members, "Conflict")

    await until(conflict, "the other is a conflict")
    for name, member in federation.members.items():
        assert there(member, CONFIG_MAPS, "equal")["metadata"]["uid"] == uids[name]
        assert there(member, CONFIG_MAPS, "other") == before[name]
    await federation.api.delete(CONFIG_MAPS, "other", namespace="default")
    await settle()
    assert {name: there(member, CONFIG_MAPS, "other") for name, member in federation.members.items()} == before


async def test_drift_is_reverted_and_writes_then_stop(federation: Stack) -> None:
    await federation.api.create(DEPLOYMENTS, deployment())
    await federation.api.create(SERVICES, service())
    await until(
        lambda: (
            everywhere(federation, DEPLOYMENTS, "web", lambda copy: copy["status"].get("readyReplicas") == 2)
            and everywhere(federation, SERVICES, "web", lambda copy: bool(copy["spec"].get("clusterIP")))
        ),
        "all of it is everywhere",
    )
    addresses = {name: there(member, SERVICES)["spec"]["clusterIP"] for name, member in federation.members.items()}
    for member in federation.members.values():
        drifted = there(member, DEPLOYMENTS)
        drifted["spec"]["template"]["spec"]["containers"][0]["image"] = "theirs:1"
        member.put(DEPLOYMENTS, drifted)
        foreign = there(member, SERVICES)
        foreign["metadata"]["annotations"]["cloud.example/id"] = "lb-7"
        member.put(SERVICES, foreign)
    await until(
        lambda: everywhere(
            federation,
            DEPLOYMENTS,
            "web",
            lambda copy: copy["spec"]["template"]["spec"]["containers"][0]["image"] == "web:1",
        ),
        "the image is ours again",
    )
    await settle()
    before = {name: Counter(member.writes) for name, member in federation.members.items()}
    await asyncio.sleep(3)
    await settle()
    assert {name: Counter(member.writes) for name, member in federation.members.items()} == before
    for name, member in federation.members.items():
        kept = there(member, SERVICES)
        assert kept["spec"]["clusterIP"] == addresses[name]
        assert kept["metadata"]["annotations"]["cloud.example/id"] == "lb-7"


async def test_dns_targets_old_clusters_too(federation: Stack) -> None:
    """Old clusters have Endpoints but no EndpointSlices."""
    await federation.api.create(DEPLOYMENTS, deployment())
    await federation.api.create(SERVICES, service())

    async def is_published(*addresses: str) -> bool:
        with contextlib.suppress(ApiError):
            found = await federation.api.get(DNS_RECORD_SETS, "web", namespace="default")
            text = str(found["spec"])
            return all((one in text) is (one in addresses) for one in ("192.0.2.1", "192.0.2.2"))
        return not addresses

    await until(lambda: is_published("192.0.2.1", "192.0.2.2"), "both addresses are published")
    old = federation.members["old"]
    old.behaves.ready_share = 0.0
    old.put(
        DEPLOYMENTS,
        {
            **there(old, DEPLOYMENTS),
            "metadata": {
                **there(old, DEPLOYMENTS)["metadata"],
                "labels": {**there(old, DEPLOYMENTS)["metadata"]["labels"], "touched": "true"},
            },
        },
    )
    await until(lambda: is_published("192.0.2.1"), "the old cluster without ready Pods is left out")


async def test_deletions_during_an_old_clusters_outage_apply_after_recovery(federation: Stack) -> None:
    for name in ("gone", "kept"):
        await federation.api.create(CONFIG_MAPS, obj("ConfigMap", name, data={"a": "1"}))
        await until(
            lambda name=name: everywhere(federation, CONFIG_MAPS, name, lambda _: True), f"{name} is everywhere"
        )  # type: ignore[misc]
    old = federation.members["old"]
    await old.crash()
    await federation.api.delete(CONFIG_MAPS, "gone", namespace="default")
    await federation.api.patch(CONFIG_MAPS, "kept", {"data": {"a": "2"}}, namespace="default")
    await until(
        lambda: federation.members["new"].get(CONFIG_MAPS, "gone", "default") is None, "it is gone from another"
    )
    await old.come_back()
    await until(lambda: old.get(CONFIG_MAPS, "gone", "default") is None, "it is gone from the old one")
    await until(lambda: there(old, CONFIG_MAPS, "kept")["data"] == {"a": "2"}, "what was changed is there")
