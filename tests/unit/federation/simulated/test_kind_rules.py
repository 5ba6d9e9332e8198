"""Custom resources with a KindRule are divided, propagated with dependencies and aggregated like built-in kinds."""

from pathlib import Path
from typing import Any

from cluster.api import resources
from cluster.api.resources import Resource
from federation.api.refs import Ref
from federation.api.resources import CLUSTER_PROPAGATION_POLICIES, KIND_RULES
from tests.federations.simulated.placement import (
    APIS,
    Federation,
    config_map,
    config_map_ref,
    federation as federation,
    parts,
)
from tests.federations.simulated.settling import settle
from tests.scenario_files import read_yaml

EXAMPLE = Path(__file__).parents[4] / "federation" / "examples" / "kind_rules.yaml"
DEFINITIONS = Resource(
    "apiextensions.k8s.io", "v1", "customresourcedefinitions", "CustomResourceDefinition", namespaced=False
)
FLEETS = Resource("games.example.com", "v1", "fleets", "Fleet", namespaced=True)
ARENA = Ref("games.example.com", "Fleet", "default", "arena")
DEFINITION: dict[str, Any] = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "fleets.games.example.com"},
    "spec": {
        "group": "games.example.com",
        "scope": "Namespaced",
        "names": {"plural": "fleets", "singular": "fleet", "kind": "Fleet", "listKind": "FleetList"},
        "versions": [
            {
                "name": "v1",
                "served": True,
                "storage": True,
                "subresources": {"status": {}},
                "schema": {
                    "openAPIV3Schema": {
                        "type": "object",
                        "properties": {
                            name: {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
                            for name in ("spec", "status")
                        },
                    }
                },
            }
        ],
    },
}
FLEET: dict[str, Any] = {
    "apiVersion": "games.example.com/v1",
    "kind": "Fleet",
    "metadata": {"name": "arena", "namespace": "default"},
    "spec": {
        "size": 5,
        "map": "maps",
        "ports": [{"port": 1, "nodePort": 30001}],
        "template": {"spec": {"containers": [{"name": "c", "image": "game"}], "serviceAccountName": "robot"}},
    },
}
FOLLOW: dict[str, Any] = {
    "apiVersion": "federation.hanse.io/v1beta1",
    "kind": "ClusterPropagationPolicy",
    "metadata": {"name": "fleets"},
    "spec": {
        "resourceSelectors": [{"apiVersion": "games.example.com/v1", "kind": "Fleet"}],
        "placement": {"clusterAffinity": {"clusterNames": ["east", "west"]}},
        "propagateDependencies": True,
    },
}


async def test_kind_with_a_rule_is_divided_and_aggregated(federation: Federation) -> None:
    for name in ("east", "west", "north"):
        await federation.join(name, apis=[*APIS, {"groupVersion": "games.example.com/v1", "kinds": ["Fleet"]}])
    await federation.start()
    await federation.create(CLUSTER_PROPAGATION_POLICIES, FOLLOW)
    await federation.create(resources.CONFIG_MAPS, config_map("maps"))
    await federation.create(DEFINITIONS, DEFINITION)
    await settle()
    await federation.create(FLEETS, FLEET)
    copied = await federation.placed(ARENA, lambda placement: parts(placement) == {"east": None, "west": None})
    assert "rule" not in copied["spec"]

    rule = read_yaml(EXAMPLE)
    await federation.create(KIND_RULES, rule)
    divided = await federation.placed(ARENA, lambda placement: sum(filter(None, parts(placement).values())) == 5)
    assert sorted(parts(divided).values()) == [2, 3]
    assert divided["spec"]["rule"] == {"replicas": ".spec.size", "memberOwned": [".spec.ports[*].nodePort"]}
    assert await _condition(federation, rule["metadata"]["name"]) == ("True", "")

    uid = divided["spec"]["template"]["uid"]
    running = {"east": {"running": 3}, "west": {"running": 0}}
    await federation.report(ARENA, {name: _applied(uid, status) for name, status in running.items()})
    await settle()
    arena = await federation.client.get(FLEETS, "arena", namespace="default")
    assert arena["status"] == {"running": 3, "regions": ["east"]}

    late = {**rule, "metadata": {"name": "late"}}
    await federation.create(KIND_RULES, late)
    status, why = await _condition(federation, "late")
    assert (status, "fleets.games.example.com is older" in why) == ("False", True)
    await federation.client.delete(KIND_RULES, rule["metadata"]["name"])
    assert await _condition(federation, "late") == ("True", "")
    broken = {**late["spec"], "health": "status.running >="}
    await federation.client.patch(KIND_RULES, "late", {"spec": broken})
    status, why = await _condition(federation, "late")
    assert (status, "health is not a valid expression" in why) == ("False", True)
    await federation.placed(ARENA, lambda placement: parts(placement) == {"east": None, "west": None})


async def test_rule_dependencies_follow_and_copy_stays_until_replacement_is_healthy(
    federation: Federation,
) -> None:
    for name in ("east", "west", "north"):
        await federation.join(name, apis=[*APIS, {"groupVersion": "games.example.com/v1", "kinds": ["Fleet"]}])
    await federation.start()
    only_maps = {**FOLLOW, "metadata": {"name": "nowhere"}}
    only_maps["spec"] = {
        "resourceSelectors": [{"apiVersion": "v1", "kind": "ConfigMap", "name": "maps"}],
        "placement": {"clusterAffinity": {"clusterNames": ["nobody"]}},
    }
    await federation.create(CLUSTER_PROPAGATION_POLICIES, FOLLOW, only_maps)
    await federation.create(KIND_RULES, read_yaml(EXAMPLE))
    await federation.create(resources.CONFIG_MAPS, config_map("maps"))
    await federation.create(DEFINITIONS, DEFINITION)
    await settle()
    await federation.create(FLEETS, FLEET)
    placed = await federation.placed(ARENA, lambda placement: sum(filter(None, parts(placement).values())) == 5)
    await federation.placed(config_map_ref("maps"), lambda placement: set(parts(placement)) == {"east", "west"})

    uid, shares = placed["spec"]["template"]["uid"], parts(placed)
    await federation.report(ARENA, {name: _applied(uid, {"running": count}) for name, count in shares.items()})
    await federation.lose("west", "2026-01-01T00:00:00Z")
    moved = await federation.placed(ARENA, lambda placement: parts(placement) == {"east": 5})
    assert set(parts(moved, "evicting")) == {"west"}
    await federation.report(ARENA, {"east": _applied(uid, {"running": 5})})
    gone = await federation.placed(ARENA, lambda placement: not parts(placement, "evicting"))
    assert parts(gone, "tombstones") == {"west": "Evicted"}


def _applied(uid: str, status: dict[str, Any]) -> dict[str, Any]:
    return {"state": "Applied", "uid": uid, "generation": 1, "observed": 1, "status": status}


async def _condition(federation: Federation, name: str) -> tuple[str, str]:
    """Return the status and message of the rule's Accepted condition."""
    await settle()
    [accepted] = (await federation.client.get(KIND_RULES, name))["status"]["conditions"]
    return accepted["status"], accepted.get("message") or ""
