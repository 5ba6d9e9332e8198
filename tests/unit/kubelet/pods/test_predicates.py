"""The kubelet's pod admission checks."""

from pathlib import Path
from typing import Any

import pytest

from cluster.kubelet.pods.admission import PodAdmission
from cluster.kubelet.pods.predicates import NodeCapabilities, Refusal, capability_refusal, refusals
from cluster.kubelet.resources.device_plugins import DevicePlugins
from cluster.kubelet.resources.exclusive_resources import ExclusiveResources
from cluster.machinery.objects import Object

NODE: Object = {
    "metadata": {"name": "n1", "labels": {"disk": "ssd", "size": "5"}},
    "spec": {},
    "status": {"allocatable": {"cpu": "2", "memory": "1Gi", "pods": "2", "example.com/gpu": "1"}},
}


def pod(cpu: str = "100m", port: int = 0, **spec: Any) -> Object:
    container: Object = {"name": "c", "image": "i", "resources": {"requests": {"cpu": cpu}}}
    if port:
        container["ports"] = [{"containerPort": 80, "hostPort": port}]
    return {"metadata": {"name": "p", "namespace": "ns", "uid": "u"}, "spec": {"containers": [container], **spec}}


def reason(p: Object, others: tuple[Object, ...] = (), node: Object = NODE) -> str:
    refused = refusals(p, others, node)
    return refused[0].reason if refused else ""


def affinity(operator: str, *values: str, key: str = "disk") -> Object:
    expression = {"key": key, "operator": operator, "values": list(values)}
    terms = {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}
    return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}


def test_pod_that_fits_is_admitted() -> None:
    assert reason(pod()) == ""


def test_requests_of_other_pods_count() -> None:
    assert reason(pod("1500m"), (pod("600m"),)) == "OutOfcpu"
    assert reason(pod(), (pod(), pod())) == "OutOfpods"


def requesting(name: str, amount: str) -> Object:
    asking = pod()
    asking["spec"]["containers"][0]["resources"]["requests"][name] = amount
    return asking


def test_extended_resources_come_from_node_object() -> None:
    assert reason(requesting("example.com/gpu", "1")) == ""
    assert reason(requesting("example.com/gpu", "1"), (requesting("example.com/gpu", "1"),)) == "OutOfexample.com/gpu"
    assert reason(requesting("example.com/of-the-cluster", "1")) == ""


@pytest.mark.parametrize(
    ("spec", "wanted"),
    [
        ({"securityContext": {"sysctls": [{"name": "kernel.msgmax", "value": "1"}]}}, "SysctlForbidden"),
        ({"securityContext": {"sysctls": [{"name": "net/ipv4/tcp_rmem", "value": "1"}]}}, ""),
        (
            {"securityContext": {"sysctls": [{"name": "kernel.shm_rmid_forced", "value": "1"}]}, "hostIPC": True},
            "SysctlForbidden",
        ),
        ({"securityContext": {"sysctls": [{"name": "net.core.somaxconn", "value": "1"}]}}, ""),
        ({"securityContext": {"supplementalGroupsPolicy": "Strict"}}, "SupplementalGroupsPolicyNotSupported"),
        ({"securityContext": {"appArmorProfile": {"type": "RuntimeDefault"}}}, "AppArmor"),
        ({"os": {"name": "windows"}}, "PodOSNotSupported"),
    ],
)
def test_unsupported_features_are_rejected(spec: Object, wanted: str) -> None:
    refusal = capability_refusal(pod(**spec), NodeCapabilities(unsafe_sysctls=("net.core.*",)))
    assert (refusal.reason if refusal else "") == wanted


async def admit(asking: Object, known: Object, current: Object, others: tuple[Object, ...] = ()) -> Refusal | None:
    async def query() -> Object:
        return current

    admission = PodAdmission(
        node=lambda: known,
        fetch_node=query,
        others=lambda _: others,
        capabilities=NodeCapabilities,
        pressure=lambda _: None,
        devices=DevicePlugins(Path("/nowhere"), set),
        exclusive=ExclusiveResources((None, None), "none", "container", set),
    )
    return await admission.admit(asking)


async def test_node_is_refetched_before_rejecting_pod() -> None:
    labelled = {**NODE, "metadata": {"name": "n1", "labels": {"fresh": "yes"}}}
    follows = pod(nodeSelector={"fresh": "yes"})
    assert await admit(follows, NODE, labelled) is None
    rejected = await admit(follows, NODE, NODE)
    assert rejected is not None
    assert rejected.reason == "NodeAffinity"


async def test_critical_pod_is_admitted_beyond_capacity() -> None:
    assert await admit(pod("3", priority=2_000_000_000), NODE, NODE) is None
    assert await admit(pod("3"), NODE, NODE) is not None


def test_two_pods_cannot_have_one_host_port() -> None:
    assert reason(pod(port=80), (pod(port=80),)) == "NodePorts"
    assert reason(pod(port=81), (pod(port=80),)) == ""


def test_the_node_selector_must_match() -> None:
    assert reason(pod(nodeSelector={"disk": "ssd"})) == ""
    assert reason(pod(nodeSelector={"disk": "hdd"})) == "NodeAffinity"


@pytest.mark.parametrize(
    ("given", "matches"),
    [
        (affinity("In", "ssd"), True),
        (affinity("NotIn", "ssd"), False),
        (affinity("Exists"), True),
        (affinity("DoesNotExist"), False),
        (affinity("Gt", "4", key="size"), True),
        (affinity("Lt", "4", key="size"), False),
    ],
)
def test_required_affinity_is_checked(given: Object, matches: bool) -> None:
    assert (reason(pod(affinity=given)) == "") is matches


def test_no_execute_taints_need_a_toleration() -> None:
    tainted = {**NODE, "spec": {"taints": [{"key": "k", "effect": "NoExecute"}, {"key": "s", "effect": "NoSchedule"}]}}
    assert reason(pod(), node=tainted) == "TaintToleration"
    assert reason(pod(tolerations=[{"key": "k", "operator": "Exists"}]), node=tainted) == ""
