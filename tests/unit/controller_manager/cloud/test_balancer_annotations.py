"""Reading a load balancer's configuration from a Service."""

from typing import Any

import pytest

from cluster.controller_manager.cloud.balancer_annotations import PREFIX, is_wanted, read_balancer
from cluster.controller_manager.cloud.provider import Balancer, UnenforceableError
from cluster.machinery.objects import Object


def service(annotations: dict[str, str] | None = None, **spec: Any) -> Object:
    named = {PREFIX + key: value for key, value in (annotations or {}).items()}
    ports = [{"name": "web", "port": 80, "nodePort": 30080}, {"name": "safe", "port": 443, "nodePort": 30443}]
    return {
        "metadata": {"name": "web", "namespace": "default", "uid": "u", "annotations": named},
        "spec": {"type": "LoadBalancer", "ports": ports, **spec},
    }


def node(name: str, *, ready: str = "True", labels: dict[str, str] | None = None) -> Object:
    return {
        "metadata": {"name": name, "labels": labels or {}},
        "spec": {"providerID": f"aws:///z/{name}"},
        "status": {"conditions": [{"type": "Ready", "status": ready}]},
    }


def read(annotations: dict[str, str] | None = None, **spec: Any) -> Balancer:
    return read_balancer(service(annotations, **spec), [])


def test_only_ready_included_nodes_are_targets() -> None:
    excluded = {"node.kubernetes.io/exclude-from-external-load-balancers": ""}
    nodes = [node("i-1"), node("i-2", ready="Unknown"), node("i-3", labels=excluded)]

    assert read_balancer(service(), nodes).nodes == {"aws:///z/i-1"}


def test_default_balancer_is_public_and_checks_kube_proxy() -> None:
    balancer = read()

    assert [(port.port, port.node_port, port.protocol) for port in balancer.ports] == [
        (80, 30080, "TCP"),
        (443, 30443, "TCP"),
    ]
    assert (balancer.is_internal, balancer.sources) == (False, ("0.0.0.0/0",))
    assert (balancer.health.protocol, balancer.health.port, balancer.health.path) == ("HTTP", "10256", "/healthz")


def test_only_ipv4_source_ranges_are_used() -> None:
    assert read(loadBalancerSourceRanges=["2001:db8::/32", "10.0.0.1/8"]).sources == ("10.0.0.0/8",)
    assert read(loadBalancerSourceRanges=["2001:db8::/32"]).sources == ()


def test_local_policy_uses_the_health_check_node_port() -> None:
    assert read(externalTrafficPolicy="Local", healthCheckNodePort=31000).health.port == "31000"


def test_tls_terminates_on_the_listed_ports() -> None:
    balancer = read({"ssl-cert": "arn:x", "ssl-ports": "safe", "backend-protocol": "ssl"})

    assert [(port.protocol, port.encrypts) for port in balancer.ports] == [("TCP", False), ("TLS", True)]


def test_internal_balancer_does_not_preserve_client_ips_by_default() -> None:
    reported = {"internal": "true", "target-group-attributes": "preserve_client_ip.enabled=true"}

    assert read({"scheme": "internal"}).target_attributes == {"preserve_client_ip.enabled": "false"}
    assert read(reported).target_attributes == {"preserve_client_ip.enabled": "true"}


@pytest.mark.parametrize(("value", "is_internal"), [("10.0.0.0/16", True), ("1", True), ("False", False), ("", False)])
def test_any_value_but_false_makes_a_balancer_internal(value: str, is_internal: bool) -> None:
    assert read({"internal": value}).is_internal == is_internal


def test_an_unknown_scheme_does_not_make_a_balancer_public() -> None:
    with pytest.raises(ValueError, match="must be internal or internet-facing"):
        read({"scheme": "Internal"})


def test_internal_balancer_with_source_ranges_preserves_client_ips() -> None:
    balancer = read({"scheme": "internal"}, loadBalancerSourceRanges=["10.1.0.0/16"])

    assert balancer.target_attributes == {"preserve_client_ip.enabled": "true"}


@pytest.mark.parametrize(
    ("annotations", "spec"),
    [
        ({"security-groups": "sg-1"}, {}),
        ({"security-group-prefix-lists": "pl-1"}, {}),
        ({"target-group-attributes": "preserve_client_ip.enabled=false"}, {"loadBalancerSourceRanges": ["10.0.0.0/8"]}),
    ],
)
def test_a_restriction_that_cannot_be_enforced_closes_the_balancer(annotations: dict[str, str], spec: Any) -> None:
    with pytest.raises(UnenforceableError, match="cannot be enforced") as raised:
        read(annotations, **spec)

    assert raised.value.closed.ports == ()


def test_services_of_other_controllers_are_ignored() -> None:
    assert is_wanted(service())
    assert is_wanted(service({"type": "nlb"}))
    assert not is_wanted(service({"type": "external"}))
    assert not is_wanted(service(loadBalancerClass="service.k8s.aws/nlb"))
    assert not is_wanted(service(type="NodePort"))


@pytest.mark.parametrize(
    ("annotations", "spec", "said"),
    [
        ({"proxy-protocol": "80"}, {}, r"must be \*, got '80'"),
        ({"healthcheck-interval": "soon"}, {}, "must be a number"),
        ({"target-group-attributes": "x"}, {}, "KEY=VALUE"),
        ({}, {"ports": [{"port": 53, "nodePort": 1, "protocol": "SCTP"}]}, "only TCP and UDP"),
        ({}, {"ports": [{"port": 53, "nodePort": 1}, {"port": 53, "nodePort": 2, "protocol": "UDP"}]}, "two protocols"),
        ({}, {"ports": [{"port": 53}]}, "no nodePort"),
    ],
)
def test_unsupported_settings_are_reported(annotations: dict[str, str], spec: dict[str, Any], said: str) -> None:
    with pytest.raises(ValueError, match=said):
        read(annotations, **spec)
