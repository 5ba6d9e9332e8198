"""Tests the resources that a CRD serves, its accepted names and its deletion."""

from functools import partial
from typing import Any

from cluster.api.printers import custom
from cluster.apiserver.custom_resources import definitions, names, scale
from cluster.apiserver.custom_resources.serving import DEFINITIONS
from cluster.apiserver.custom_resources.strategy import DefinitionStrategy
from cluster.machinery.objects import condition_of
from cluster.machinery.timestamps import parse_time
from tests.waiting import until_equal

NOW = "2024-01-02T03:04:05Z"


def definition(uid: str = "1", group: str = "g.example.com", **spec: Any) -> dict[str, Any]:
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    default_names = {"plural": "ships", "singular": "ship", "kind": "Ship", "listKind": "ShipList"}
    body = {"group": group, "scope": "Namespaced", "names": default_names, "versions": [version], **spec}
    return {"metadata": {"name": f"ships.{group}", "uid": uid, "generation": 1}, "spec": body, "status": {}}


def with_status(crd: dict[str, Any], *others: dict[str, Any]) -> dict[str, Any]:
    return {**crd, "status": names.next_status(crd, others, NOW)}


def test_nothing_is_served_before_the_names_are_accepted() -> None:
    fresh = definition()
    assert definitions.served(fresh) == []
    (resource,) = definitions.served(with_status(fresh))
    assert (resource.plural, resource.kind, resource.api_version) == ("ships", "Ship", "g.example.com/v1")


def test_correct_status_is_unchanged() -> None:
    crd = with_status(definition())
    assert names.next_status(crd, [], "2030-01-01T00:00:00Z") == crd["status"]


def test_conflicting_names_are_rejected_and_accepted_names_are_kept() -> None:
    first = with_status(definition("1"))
    second = with_status(definition("2"), first)
    assert condition_of(second, "NamesAccepted")["reason"] == "ListKindConflict"
    assert condition_of(second, "Established")["status"] == "False"
    assert with_status(first, second) == first
    elsewhere = with_status(definition("3", "other.example.com"), first)
    assert definitions.is_true(elsewhere, "Established")


def test_unenforced_rule_is_reported_until_it_is_removed() -> None:
    crd = {**definition(), "status": names.next_status(definition(), [], NOW, ["semver(x): unknown"])}
    reported = condition_of(crd, "ValidationRulesEnforced")
    assert (reported["status"], "semver" in reported["message"]) == ("False", True)
    assert condition_of(with_status(crd), "ValidationRulesEnforced")["status"] == "True"


def test_protected_group_reports_its_approval() -> None:
    crd = definition(group="x.k8s.io")
    crd["metadata"]["annotations"] = {"api-approved.kubernetes.io": "https://example.com/1"}
    assert definitions.is_true(with_status(crd), "KubernetesAPIApprovalPolicyConformant")


def test_delete_keeps_the_generation_and_adds_the_finalizer() -> None:
    crd = with_status(definition())
    crd["metadata"]["generation"] = 2
    DefinitionStrategy(DEFINITIONS).on_marked(crd)
    assert crd["metadata"]["generation"] == 1
    assert crd["metadata"]["finalizers"] == [definitions.FINALIZER]
    assert definitions.is_true(crd, "Terminating")


def test_columns_come_from_the_version_or_default_to_age() -> None:
    (plain,) = definitions.served(with_status(definition()))
    obj = {"metadata": {"name": "a", "creationTimestamp": "2024-01-02T03:04:00Z"}, "spec": {"n": 3, "t": [1]}}
    now = parse_time(NOW)
    assert custom.cells(plain, obj, now) == ["a", "5s"]
    columns = [
        {"name": "N", "type": "integer", "jsonPath": ".spec.n"},
        {"name": "T", "type": "string", "jsonPath": ".spec.t"},
        {"name": "Gone", "type": "string", "jsonPath": ".spec.gone"},
        {"name": "Wrong", "type": "boolean", "jsonPath": ".spec.n"},
        {"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"},
    ]
    crd = definition()
    crd["spec"]["versions"][0]["additionalPrinterColumns"] = columns
    (resource,) = definitions.served(with_status(crd))
    assert custom.cells(resource, obj, now) == ["a", 3, "[1]", None, None, "5s"]
    assert [column["name"] for column in custom.columns(resource)] == ["Name", "N", "T", "Gone", "Wrong", "Age"]


def test_scale_uses_the_paths_in_the_crd() -> None:
    crd = definition()
    paths = {"specReplicasPath": ".spec.a.crew", "statusReplicasPath": ".status.n", "labelSelectorPath": ".status.sel"}
    crd["spec"]["versions"][0]["subresources"] = {"scale": paths}
    (resource,) = definitions.served(with_status(crd))
    obj: dict[str, Any] = {"metadata": {"name": "a"}, "spec": {"a": {"crew": 2}}, "status": {"sel": "x=y"}}
    subresource = scale.scale_of(resource, obj)
    assert (subresource["spec"], subresource["status"]) == ({"replicas": 2}, {"replicas": 0, "selector": "x=y"})
    scale.set_replicas(resource, obj, 7)
    assert obj["spec"] == {"a": {"crew": 7}}


def test_embedded_resource_requires_api_version_and_kind() -> None:
    inner = {"type": "object", "x-kubernetes-embedded-resource": True, "x-kubernetes-preserve-unknown-fields": True}
    crd = definition()
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"] = {"type": "object", "properties": {"spec": inner}}
    (resource,) = definitions.served(with_status(crd))
    assert [str(fault) for fault in resource.validation_errors({"spec": {"kind": "Pod"}})] == [
        "spec.apiVersion: Required value"
    ]


async def test_crd_is_established_when_the_conflicting_crd_is_deleted(admin) -> None:
    group = "conflict.example.com"

    async def established(plural: str) -> str | None:
        crd = await admin.get(DEFINITIONS, f"{plural}.{group}")
        return condition_of(crd, "Established").get("status")

    async def stored() -> list[str]:
        return [crd["spec"]["names"]["plural"] for crd in (await admin.list(DEFINITIONS))["items"]]

    for plural, expected in (("ships", "True"), ("boats", "False")):
        spec = definition(group=group, names={"plural": plural, "kind": "Ship"})["spec"]
        await admin.create(DEFINITIONS, {"metadata": {"name": f"{plural}.{group}"}, "spec": spec})
        await until_equal(partial(established, plural), expected)

    await admin.delete(DEFINITIONS, f"ships.{group}")
    await until_equal(partial(established, "boats"), "True")

    await admin.delete(DEFINITIONS, f"boats.{group}")  # removes its schema, which the whole process shares
    await until_equal(stored, [])
