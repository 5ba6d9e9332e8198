"""How exports of one Service from several clusters are merged, and what each cluster imports."""

from typing import Any

import pytest

from cluster.machinery.json_values import contains
from cluster.machinery.objects import Key
from federation.multicluster.imported import Carried, imported, overlap_conditions
from federation.multicluster.kinds import definitions
from federation.multicluster.merge import Export, merge
from federation.multicluster.pod_networks import PodNetwork, PodNetworks, ranges_of

UNKNOWN = PodNetworks({})
KEY = Key("shop", "web")
HTTP = {"name": "http", "protocol": "TCP", "port": 80, "targetPort": 8080}


def export(
    cluster: str,
    *,
    age: int = 0,
    network: str = "",
    ports: Any = (HTTP,),
    ingress: str = "",
    ready: bool = True,
    labels: dict[str, str] | None = None,
    annotations: dict[str, str] | None = None,
    **spec: Any,
) -> Export:
    created = f"2026-01-01T00:00:{59 - age:02}Z"
    slices = [
        {
            "metadata": {"name": f"web-{cluster}"},
            "addressType": "IPv4",
            "ports": [{"name": "http", "port": 8080}],
            "endpoints": [
                {
                    "addresses": [f"10.{ord(cluster)}.0.1"],
                    "conditions": {"ready": ready},
                    "hostname": "web-0",
                    "nodeName": "n",
                    "targetRef": {"kind": "Pod"},
                }
            ],
        }
    ]
    service = {"spec": {"type": "ClusterIP", "clusterIP": "10.96.0.9", "ports": list(ports), **spec}}
    if ingress:
        service["spec"]["type"] = "LoadBalancer"
        service["status"] = {"loadBalancer": {"ingress": [{"ip": ingress}]}}
    metadata = {"name": "web", "creationTimestamp": created}
    exported = {"exportedLabels": labels or {}, "exportedAnnotations": annotations or {}}
    return Export(cluster, network, {"metadata": metadata, "spec": exported}, service, slices)


def told(exports: list[Export], kind: str) -> dict[str, tuple[str, str]]:
    found = merge(exports).conditions
    return {name: (one.status, one.reason) for name, all_ in found.items() for one in all_ if one.type == kind}


def test_ports_are_merged_and_the_older_export_wins_a_conflict() -> None:
    more = {"name": "admin", "protocol": "TCP", "port": 81}
    assert merge([export("a", age=1), export("b", ports=[HTTP, more])]).spec == {
        "type": "ClusterSetIP",
        "sessionAffinity": "None",
        "ports": [{"name": "http", "protocol": "TCP", "port": 80}, {"name": "admin", "protocol": "TCP", "port": 81}],
    }
    for other in ({**HTTP, "port": 90}, {**HTTP, "name": "web"}, {**HTTP, "appProtocol": "h2"}):
        both = [export("a", ports=[other]), export("b", age=5)]
        spec = merge(both).spec
        assert spec is not None
        assert spec["ports"] == [{"name": "http", "protocol": "TCP", "port": 80}]
        assert told(both, "Conflict") == dict.fromkeys("ab", ("True", "PortConflict"))
    assert told([export("a"), export("b")], "Conflict") == dict.fromkeys("ab", ("False", "NoConflicts"))


def test_other_conflicts_are_reported_to_all_clusters_and_resolved_by_age() -> None:
    headless = export("a", age=9, clusterIP="None")
    both = [export("b"), headless]
    merged = merge(both)
    assert merged.spec is not None
    assert (merged.spec["type"], merged.members) == ("Headless", (headless,))
    assert told(both, "Conflict")["b"] == ("True", "TypeConflict")
    sticky = [export("a", age=1, sessionAffinity="ClientIP", labels={"x": "1"}), export("b")]
    merged = merge(sticky)
    assert merged.spec is not None
    assert (merged.spec["sessionAffinity"], merged.labels) == ("ClientIP", {"x": "1"})
    assert told(sticky, "Conflict")["b"] == ("True", "SessionAffinityConflict,LabelsConflict")
    message = next(one.message for one in merged.conditions["b"] if one.type == "Conflict")
    assert "of cluster a" in message


@pytest.mark.parametrize(
    ("older", "younger", "reason"),
    [
        ({"annotations": {"x": "1"}}, {}, "AnnotationsConflict"),
        ({}, {"annotations": {"x": "1"}}, "AnnotationsConflict"),
        ({}, {"labels": {"x": "1"}}, "LabelsConflict"),
        ({}, {"sessionAffinity": "ClientIP"}, "SessionAffinityConflict"),
        ({}, {"internalTrafficPolicy": "Local"}, "InternalTrafficPolicyConflict"),
        ({"trafficDistribution": "PreferClose"}, {}, "TrafficDistributionConflict"),
        ({"ipFamilies": ["IPv4"]}, {"ipFamilies": ["IPv6"]}, "IPFamilyConflict"),
        ({"ports": [HTTP, {"name": "admin", "port": 81}]}, {}, "PortConflict"),
        ({"ports": [{"port": 81}]}, {}, "PortConflict"),
        ({}, {"clusterIP": "None"}, "TypeConflict"),
        ({"clusterIP": "None"}, {}, "TypeConflict"),
        (
            {"sessionAffinity": "ClientIP", "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 60}}},
            {"sessionAffinity": "ClientIP"},
            "SessionAffinityConfigConflict",
        ),
    ],
)
def test_older_export_wins_regardless_of_its_cluster(
    older: dict[str, Any], younger: dict[str, Any], reason: str
) -> None:
    for old, new in (("a", "b"), ("b", "a")):
        both = [export("b", age=int(old == "b"), **(older if old == "b" else younger))]
        both.append(export("a", age=int(old == "a"), **(older if old == "a" else younger)))
        alone = merge([next(one for one in both if one.cluster == old)])
        merged = merge(both)
        assert (merged.spec, merged.labels, merged.annotations) == (alone.spec, alone.labels, alone.annotations)
        assert told(both, "Conflict") == dict.fromkeys((old, new), ("True", reason))


def test_each_cluster_is_reached_at_its_own_ports() -> None:
    a = export("a", age=1, network="n", ports=[HTTP])
    b = export("b", network="n", ports=[{**HTTP, "name": "admin", "port": 81}])
    slices = [{**each, "ports": [{"name": "admin", "port": 9090}]} for each in b.slices]
    b = Export("b", "n", b.export, b.service, slices)
    merged = merge([a, b])
    assert merged.spec is not None
    assert [one["port"] for one in merged.spec["ports"]] == [80, 81]
    assert addresses([a, b], "z", "n") == {"a": ["10.97.0.1:8080"], "b": ["10.98.0.1:9090"]}


def test_invalid_export_reports_a_reason_and_is_ignored() -> None:
    missing = export("a", age=9)
    missing = Export("a", "", missing.export, None)
    outer = export("b", age=8, type="ExternalName")
    assert merge([missing, outer]).spec is None
    assert told([missing, outer], "Valid") == {"a": ("False", "NoService"), "b": ("False", "InvalidServiceType")}
    assert [each.cluster for each in merge([missing, outer, export("c")]).members] == ["c"]


def addresses(
    exports: list[Export], cluster: str, network: str = "", pods: PodNetworks = UNKNOWN
) -> dict[str, list[str]]:
    """Return the imported addresses by exporting cluster."""
    found: dict[str, list[str]] = {}
    for each in imported(KEY, merge(exports), cluster, network, pods, {}).slices:
        name = each["metadata"]["labels"]["multicluster.kubernetes.io/source-cluster"]
        port = each["ports"][0]["port"]
        found.setdefault(name, []).extend(f"{one['addresses'][0]}:{port}" for one in each["endpoints"])
    return found


def test_pod_addresses_are_used_within_a_network_and_load_balancers_across_networks() -> None:
    a, b = export("a", network="n1"), export("b", network="n1", ingress="192.0.2.2")
    c = export("c", network="n2", ingress="192.0.2.3")
    assert addresses([a, b, c], "a", "n1") == {"a": ["10.97.0.1:8080"], "b": ["10.98.0.1:8080"], "c": ["192.0.2.3:80"]}
    assert addresses([a, b, c], "c", "n2") == {"b": ["192.0.2.2:80"], "c": ["10.99.0.1:8080"]}
    unknown = [export("a"), export("b", ingress="192.0.2.2")]
    assert addresses(unknown, "z") == {"a": ["10.97.0.1:8080"], "b": ["192.0.2.2:80"]}
    assert addresses(unknown, "b") == {"a": ["10.97.0.1:8080"], "b": ["10.98.0.1:8080"]}
    nodes = [
        {
            "metadata": {"name": "n", "labels": {}},
            "spec": {},
            "status": {
                "addresses": [{"type": "InternalIP", "address": "192.0.2.9"}],
                "conditions": [{"type": "Ready", "status": "True"}],
            },
        }
    ]
    open_ = export("a", network="n1", type="NodePort", ports=[{**HTTP, "nodePort": 30080}])
    open_ = Export("a", "n1", open_.export, open_.service, open_.slices, nodes)
    assert addresses([open_], "c", "n2") == {"a": ["192.0.2.9:30080"]}
    assert addresses([export("b", ingress="192.0.2.2", ready=False)], "z") == {"b": ["10.98.0.1:8080"]}


def test_slices_have_their_labels_and_no_references_to_remote_pods() -> None:
    wanted = imported(KEY, merge([export("a", clusterIP="None")]), "b", "", UNKNOWN, {})
    (each,) = wanted.slices
    labels = each["metadata"]["labels"]
    assert labels["multicluster.kubernetes.io/service-name"] == "web"
    assert labels["endpointslice.kubernetes.io/managed-by"] == "federation.hanse.io"
    assert "kubernetes.io/service-name" not in labels
    assert each["endpoints"] == [{"addresses": ["10.97.0.1"], "conditions": {"ready": True}, "hostname": "web-0"}]
    assert wanted.service is None
    service = imported(KEY, merge([export("a")]), "b", "", UNKNOWN, {}).service
    assert service is not None
    assert "selector" not in service["spec"]


def test_definitions_are_complete_and_existing_objects_are_recognized() -> None:
    assert {each["spec"]["names"]["kind"] for each in definitions()} == {"ServiceExport", "ServiceImport"}
    assert contains({"a": [{"x": 1, "y": 2}], "b": 3}, {"a": [{"x": 1}]})
    assert not contains({"a": [1, 2]}, {"a": [1]})
    assert not contains({"a": None}, {"a": {"x": 1}})


def pod_networks(label: str = "", **cidrs: list[str]) -> PodNetworks:
    nodes = {name: [{"spec": {"podCIDRs": [cidr]}} for cidr in own] for name, own in cidrs.items()}
    return PodNetworks({name: PodNetwork(label, ranges_of(own)) for name, own in nodes.items()})


@pytest.mark.parametrize("label", ["", "n1"])
@pytest.mark.parametrize(
    ("cidrs", "is_omitted"),
    [
        ({"a": ["10.97.0.0/24"], "z": ["10.97.0.0/24"]}, True),
        ({"a": ["10.97.0.0/24", "10.97.1.0/24"], "z": ["10.97.1.0/24"]}, True),
        ({"a": [], "z": ["10.97.0.0/16"]}, True),
        ({"a": ["10.97.0.0/24"], "b": ["10.97.0.0/24"], "z": ["10.1.0.0/24"]}, True),
        ({"a": ["10.97.0.0/24", "fd00::/64"], "z": ["10.1.0.0/24", "fd00::/64"]}, False),
        ({"a": ["10.244.0.0/24"], "z": ["10.244.0.0/24"]}, False),  # the endpoint is not in the Pod network
    ],
)
def test_addresses_from_an_overlapping_pod_network_are_omitted_and_reported(label, cidrs, is_omitted) -> None:
    exported, pods = export("a", network=label), pod_networks(label, **cidrs)
    assert addresses([exported], "z", label, pods) == ({} if is_omitted else {"a": ["10.97.0.1:8080"]})
    assert addresses([exported], "a", label, pods) == {"a": ["10.97.0.1:8080"]}
    conditions = overlap_conditions(exported, {"a": label, "z": label}, pods)
    assert ["not imported into z," in condition.message for condition in conditions] == [True] * is_omitted


def test_load_balancer_is_used_within_a_network_whose_pod_networks_overlap() -> None:
    exported = export("a", network="n1", ingress="192.0.2.2")
    pods = pod_networks("n1", a=["10.97.0.0/24"], z=["10.97.0.0/24"])
    assert addresses([exported], "z", "n1", pods) == {"a": ["192.0.2.2:80"]}
    assert overlap_conditions(exported, {"z": "n1"}, pods) == []


def test_port_that_lost_a_conflict_gets_no_traffic() -> None:
    assert addresses([export("a", age=1), export("b", ports=[{**HTTP, "port": 90}])], "z") == {"a": ["10.97.0.1:8080"]}


def test_gateway_carries_the_tcp_ports_and_the_others_keep_their_path() -> None:
    exported = export("a", ingress="192.0.2.2", ports=[HTTP, {"name": "dns", "protocol": "UDP", "port": 80}])
    carried = Carried({80: 12345}, "IPv4", is_connected=True, is_switching=False)
    slices = imported(KEY, merge([exported]), "z", "", UNKNOWN, {"a": carried}).slices
    assert [(entry["ports"], "endpoints" in entry) for entry in slices] == [
        ([{"name": "dns", "protocol": "UDP", "port": 80}], True),
        ([{"name": "http", "protocol": "TCP", "port": 12345}], False),
    ]


@pytest.mark.parametrize(
    ("label", "cidr", "is_routed"),
    [("n", "10.2.0.0/24", True), ("", "10.2.0.0/24", False), ("n", "10.1.0.0/16", False)],
)
def test_only_distinct_pod_networks_with_one_label_need_no_gateway(label: str, cidr: str, is_routed: bool) -> None:
    assert pod_networks(label, a=["10.1.0.0/24"], z=[cidr]).is_routed("a", "z") == is_routed


def test_slices_of_different_families_never_share_a_name() -> None:
    """The address type of an EndpointSlice is immutable."""
    ipv6, ipv4 = (
        imported(KEY, merge([export("a", ingress=address)]), "b", "", UNKNOWN, {}).slices[0]
        for address in ("2001:db8::1", "192.0.2.1")
    )
    assert ipv6["metadata"]["name"] != ipv4["metadata"]["name"]
