"""The faults between a host's address and its Pods, and which members they keep out of DNS."""

import pytest
import yaml

from cluster.machinery.objects import Key, key_of
from federation.dns.addresses import ServiceFacts, external_addresses
from federation.dns.cluster_problems import cluster_problems
from federation.dns.endpoints import FederatedService, MemberFacts, decide
from federation.dns.faults import ENTRY, Endpoint, Fault
from federation.dns.policies import read_policy
from federation.dns.probes.targets import Probe
from federation.dns.probes.verdicts import failed_for
from federation.dns.public_addresses import address_rank
from federation.dns.request_paths import Host, MemberObjects, host_facts
from federation.dns.routes import ingress_facts, route_facts
from federation.problems.names import of_names

HOST, ADDRESS = "www.example.com", "192.0.2.1"
READY = Endpoint("10.0.0.1", "", frozenset({"http"}), is_ready=True)
UNREADY = READY._replace(is_ready=False)
ENDPOINTS = {
    "shop/web": [READY, UNREADY],
    "shop/down": [UNREADY],
    "shop/ending": [UNREADY._replace(is_terminating=True)],
    "shop/portless": [READY._replace(ports=frozenset()), UNREADY],
    "other/down": [UNREADY],
}
DOWN = "Service shop/down has no ready endpoints"
TRUE, FALSE = {"status": "True"}, {"status": "False"}


def obj(kind, key, spec, status=None, **metadata):
    namespace, name = key.split("/")
    metadata |= {"namespace": namespace, "name": name}
    return {"kind": kind, "metadata": metadata, "spec": spec, "status": status or {}}


def service(key, **spec):
    return obj("Service", key, {"ports": [{"name": "http", "port": 80, "targetPort": "web"}], **spec})


def ingress(paths, name="main", *, default="", port=None, host=HOST, addresses=(ADDRESS,), **metadata):
    def backend(to):
        return {"service": {"name": to, "port": port or {"number": 80}}}

    rule = {"host": host, "http": {"paths": [{"path": path, "backend": backend(to)} for path, to in paths.items()]}}
    spec = {"rules": [rule], "defaultBackend": backend(default) if default else None}
    status = {"loadBalancer": {"ingress": [{"ip": address} for address in addresses]}}
    return obj("Ingress", f"shop/{name}", spec, status, **metadata)


def route(backends, name="main", *, resolved=TRUE, parents=({"name": "public"},), accepted=TRUE):
    conditions = [{"type": "Accepted", **accepted}, {"type": "ResolvedRefs", **resolved}]
    references = [{"port": 80, **each} for each in yaml.safe_load(f"[{backends}]")]
    status = {"parents": [{"parentRef": parent, "conditions": conditions} for parent in parents]}
    return obj("HTTPRoute", f"shop/{name}", {"hostnames": [HOST], "rules": [{"backendRefs": references}]}, status)


def gateway(name="public", address=ADDRESS, *, hostname="*.example.com", broken=(), programmed=TRUE):
    ports = {"http": 80, "https": 443}
    listeners = [{"name": each, "port": ports[each], "protocol": each.upper(), "hostname": hostname} for each in ports]
    status = {
        "addresses": [{"value": address}],
        "conditions": [{"type": "Programmed", **programmed}],
        "listeners": [{"name": each, "conditions": [{"type": "Programmed", **FALSE}]} for each in broken],
    }
    return obj("Gateway", f"shop/{name}", {"listeners": listeners}, status)


def facts(*objects, absent=(), endpoints=None):
    """Return the facts of a member that has the objects. The federation also has the `absent` routes."""
    services = [*map(service, ENDPOINTS), service("shop/empty")]
    known = {(each["kind"], key_of(each)): each for each in (*services, gateway(), *objects)}

    def gateway_of(key):
        return known.get(("Gateway", key))

    def whole(each):
        return ingress_facts(each, {}.get) if each["kind"] == "Ingress" else route_facts(each, gateway_of, {}.get)

    member = MemberObjects(
        lambda template: known.get((template["kind"], key_of(template))),
        whole,
        gateway_of,
        lambda key: known.get(("Service", key)),
        lambda key: (ENDPOINTS | (endpoints or {})).get(str(key), []),
        lambda address: [each for each in objects if each["kind"] == "Service" and address in external_addresses(each)],
        lambda key: ("Secret", key) in known,
    )
    routes = [each for each in (*absent, *objects) if each["kind"] in ("Ingress", "HTTPRoute")]
    return host_facts(Host(HOST, routes, {Key("shop", "elsewhere")}.__contains__), member)


def alias(target):
    return [ingress({"/": "alias"}), service("shop/alias", type="ExternalName", externalName=target)]


def canary(weight):
    annotations = {"nginx.ingress.kubernetes.io/canary": "true", "nginx.ingress.kubernetes.io/canary-weight": weight}
    return [ingress({"/": "web"}), ingress({"/": "down"}, "canary", annotations=annotations)]


CASES = {
    "one of two paths": ([ingress({"/": "web", "/api": "down"})], DOWN),
    "default backend": ([ingress({"/api": "web"}, default="down")], DOWN),
    "unused default backend": ([ingress({"/api": "web"}, default="down"), ingress({"/": "web"}, "root")], ""),
    "scaled to zero": ([ingress({"/": "empty"})], "absent: Service shop/empty has no endpoints"),
    "terminating": ([ingress({"/": "ending"})], "absent: Service shop/ending has only terminating endpoints"),
    "placed elsewhere": ([ingress({"/": "elsewhere"})], "absent: Service shop/elsewhere is not in the cluster"),
    "misspelled": ([ingress({"/": "wbe"})], "Service shop/wbe is not in the cluster"),
    "action of a load balancer": ([ingress({"/": "redirect"}, port={"name": "use-annotation"})], ""),
    "redirect": ([ingress({"/": "none"}, annotations={"nginx.ingress.kubernetes.io/permanent-redirect": "/"})], ""),
    "port by name": ([ingress({"/": "web"}, port={"name": "http"})], ""),
    "unknown port": ([ingress({"/": "web"}, port={"number": 81})], "Service shop/web has no port 81"),
    "target port": ([ingress({"/": "portless"})], "no ready endpoint of Service shop/portless has the port web"),
    "external name": (alias("down.shop.example.org"), ""),
    "name of a Service": (alias("down.other.svc.cluster.local."), "Service other/down has no ready endpoints"),
    "shared host": ([ingress({"/": "web"}), ingress({"/api": "down"}, "api")], DOWN),
    "shared with a route": ([route("", "redirect"), ingress({"/": "down"})], DOWN),
    "other address": ([ingress({"/": "web"}), ingress({"/admin": "down"}, "inner", addresses=["10.9.9.9"])], ""),
    "idle canary": (canary("0"), ""),
    "canary": (canary("5"), DOWN),
    "no address": ([ingress({"/": "web"}, addresses=())], "entry: Ingress shop/main has no address"),
    "overridden host": ([ingress({"/": "web"}, host="a.b")], "absent: Ingress shop/main does not have this host there"),
    "weights": ([route("{name: web, weight: 9}, {name: down}")], DOWN),
    "weight 0": ([route("{name: web}, {name: down, weight: 0}")], ""),
    "other kind": ([route("{name: down, group: multicluster.x-k8s.io, kind: ServiceImport}")], ""),
    "granted": ([route("{name: down, namespace: other}")], "Service other/down has no ready endpoints"),
    "not granted": (
        [route("{name: down, namespace: other}", resolved={**FALSE, "reason": "RefNotPermitted"})],
        "no ReferenceGrant lets HTTPRoute shop/main use Service other/down",
    ),
    "not confirmed": ([route("{name: down, namespace: other}", resolved={"status": "Unknown"})], ""),
    "unsupported": (
        [route("{name: web}", resolved={**FALSE, "reason": "UnsupportedProtocol"})],
        "Gateway shop/public cannot use a backend of HTTPRoute shop/main: UnsupportedProtocol",
    ),
    "not accepted": (
        [route("{name: web}", accepted={**FALSE, "reason": "NotAllowedByListeners", "message": "no"})],
        "entry: Gateway shop/public does not accept HTTPRoute shop/main: NotAllowedByListeners (no)",
    ),
    "not programmed": (
        [route("{name: web}"), gateway(programmed={**FALSE, "reason": "NoResources"})],
        "entry: Gateway shop/public is not programmed: NoResources",
    ),
    "no listener": (
        [route("{name: web}"), gateway(hostname="example.com")],
        "entry: Gateway shop/public has no listener for this host",
    ),
    "one listener": (
        [route("{name: web}"), gateway(broken=["https"])],
        "the listener https of Gateway shop/public is not programmed: Unknown",
    ),
    "unused listener": (
        [route("{name: web}", parents=[{"name": "public", "port": 80}]), gateway(broken=["https"])],
        "",
    ),
}


def described(found):
    prefixes = ("absent: " if each.is_absent else "entry: " * (each.part == ENTRY) for each in found.faults)
    return "; ".join(prefix + fault.message for prefix, fault in zip(prefixes, found.faults, strict=True))


@pytest.mark.parametrize("case", CASES)
def test_faults_of_a_host(case):
    objects, expected = CASES[case]
    assert described(facts(*objects)) == expected


def test_absent_route_is_a_fault_unless_another_one_has_its_paths():
    other = ingress({"/": "web"}, "other")
    assert described(facts(ingress({"/": "web"}), absent=[other])) == ""
    for present in (ingress({"/api": "web"}), route("", "redirect")):
        found = facts(present, absent=[other])
        assert (found.addresses, described(found)) == ((ADDRESS,), "absent: Ingress shop/other is not in the cluster")


def test_absent_route_weighs_less_than_the_failure_of_a_service_that_has_more_paths():
    main, extra = ingress({"/": "web"}), ingress({"/extra": "web"}, "extra")
    lacking, failing = facts(main, absent=[extra]), facts(main, extra, endpoints={"shop/web": [UNREADY]})
    assert {fault.part for fault in lacking.faults} < {fault.part for fault in failing.faults}


def test_host_gets_only_the_addresses_that_lead_to_it():
    both = route("{name: web}", parents=[{"name": "public"}, {"name": "inner"}])
    found = facts(both, gateway("inner", "10.9.9.9", hostname="*.inner.example.com"))
    assert (found.addresses, found.faults) == ((ADDRESS,), ())
    on_nodes = ingress({"/": "web"}, addresses=["10.0.0.1", "10.0.0.2"])
    found = facts(on_nodes, endpoints={"kube-system/ingress": [READY, UNREADY._replace(address="10.0.0.2")]})
    assert (found.addresses, found.faults) == (("10.0.0.1",), ())


@pytest.mark.parametrize(
    ("spec", "endpoints", "is_down"),
    [
        ({}, [UNREADY], True),
        ({"selector": {"app": "proxy"}}, [], True),
        ({"selector": {"app": "proxy"}}, [READY], False),
        ({}, [], False),
        ({"ports": [{"port": 25}]}, [UNREADY], False),
    ],
)
def test_proxy_is_the_service_with_the_address_and_a_web_port(spec, endpoints, is_down):
    proxy = service("edge/proxy", externalIPs=[ADDRESS], **spec)
    found = facts(ingress({"/": "web"}), proxy, endpoints={"edge/proxy": endpoints})
    assert (found.addresses, [fault.part for fault in found.faults]) == ((ADDRESS,), [ENTRY] * is_down)


SERVICE = FederatedService("shop", "main.ingress", "fed", "example.com", (HOST,))


@pytest.mark.parametrize(
    ("tls", "is_lacking"),
    [
        ([{"hosts": [HOST], "secretName": "there"}], False),
        ([{"hosts": [HOST], "secretName": "gone"}], True),
        ([{"hosts": ["*.example.com"], "secretName": "gone"}], True),
        ([{"secretName": "gone"}], True),
        ([{"secretName": "gone"}, {"secretName": "there"}], False),
        ([{"hosts": ["other.example.com"], "secretName": "gone"}, {"hosts": [HOST]}], False),
    ],
)
def test_host_needs_one_of_its_tls_secrets(tls, is_lacking):
    secured = ingress({"/": "web"})
    secured["spec"]["tls"] = tls
    found = facts(secured, obj("Secret", "shop/there", {}))
    assert [fault.part for fault in found.faults] == ["certificate"] * is_lacking


def test_addresses_come_from_the_oldest_route_that_has_any():
    def rank(day, *addresses):
        listing = ingress({}, creationTimestamp=f"2026-01-0{day}T00:00:00Z")
        return address_rank(listing, HOST, [None, ServiceFacts(addresses, (), 1)])

    assert rank(2, ADDRESS) < rank(2, "10.0.0.1") < rank(3, ADDRESS) < rank(1)


def member(name, *parts, **fields):
    faults = tuple(Fault(part, f"{part} is down") for part in parts)
    return MemberFacts(name, **{"addresses": (f"192.0.2.{ord(name)}",), "ready": 1, "faults": faults, **fields})


@pytest.mark.parametrize(
    ("members", "published"),
    [
        ([member("a"), member("b", "api")], "a"),
        ([member("a", "api"), member("b", "api")], "ab"),
        ([member("a", "api"), member("b", "api", "web")], "a"),
        ([member("a", "api"), member("b", "web")], "ab"),
        ([member("a", "api"), member("b", ENTRY)], "a"),
        ([member("a", ENTRY), member("b", ENTRY)], "ab"),
        ([member("a", phase="Unreachable"), member("b", "api")], "b"),
        ([member("a", drained=True), member("b", "api")], "a"),
    ],
)
def test_member_is_left_out_only_for_one_with_fewer_of_its_faults(members, published):
    assert decide(SERVICE, members, now=0.0).clusters == set(published)


@pytest.mark.parametrize("parts", [(), ("api",)])
def test_member_that_is_not_read_yet_changes_nothing(parts):
    before = decide(SERVICE, [member("a", *parts), member("b", "api")], now=0.0)
    after = decide(SERVICE, [member("a", faults=None), member("b", "api")], memory=before, now=1.0)
    assert after.records == before.records


@pytest.mark.parametrize(
    ("other", "policy", "reason"),
    [
        (member("b", "api"), {"strategy": "Failover", "order": ["b"]}, "NotServing"),
        (member("b"), {"strategy": "Failover"}, "Standby"),
        (member("b"), {"strategy": "Weighted", "weights": [{"cluster": "b", "weight": 0}]}, "ZeroWeight"),
        (member("b", drained=True), {}, "Drained"),
        (member("b", phase="Unreachable"), {}, "ClusterNotReady"),
        (member("b", ready=None), {}, "Unknown"),
    ],
)
def test_each_missing_member_has_a_reason(other, policy, reason):
    members, policy = [member("a"), other], read_policy(policy)
    [problem] = cluster_problems(HOST, members, members, decide(SERVICE, members, policy, now=0.0), policy)
    assert problem[:4] == (HOST, "b", False, reason)


def test_probe_that_fails_for_a_fault_of_its_host_spares_the_other_hosts():
    by_name = {HOST: [member("a", "web"), member("b")], "api.example.com": [member("a"), member("b")]}
    failed = [Probe("HTTP", cluster=name, address=name, host=HOST) for name in "ab"]
    assert [failed_for(name, failed, by_name) for name in by_name] == [{"a", "b"}, {"b"}]


@pytest.mark.parametrize(
    ("status", "severity"), [({}, "info"), ({"replicas": 1, "readyReplicas": 1}, "info"), ({"replicas": 1}, "warning")]
)
def test_missing_endpoints_need_attention_only_where_pods_should_run(status, severity):
    entry = {"name": HOST, "cluster": "a", "published": False, "reason": "NotRunning", "message": "no endpoints"}
    record_set = obj("DNSRecordSet", "shop/main.ingress", {}, {"clusterProblems": [entry]})
    placement = obj(
        "Placement", "shop/web", {"clusters": [{"name": "a"}]}, {"clusters": [{"name": "a", "status": status}]}
    )
    [problem] = of_names([record_set, record_set], [placement], [])
    assert (problem.severity, problem.is_explained) == (severity, severity == "info")
