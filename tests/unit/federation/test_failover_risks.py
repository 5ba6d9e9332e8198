"""What would be lost with a site, which host names would stay with it, and what a standby's pools have room for."""

import pytest

from cluster.data.applications.scheduling.layout import Site
from cluster.machinery.objects import Key
from federation.applications.decisions.findings import Installation
from federation.applications.decisions.host_names import host_name_warnings
from federation.applications.decisions.shared_fate import (
    SiteAddresses,
    bucket_risks,
    federation_risks,
    single_machine_warnings,
)
from federation.applications.standby.room import lack_of_room
from federation.errors import WrongInputError
from federation.host.repository_password import repository_password

ZONE, GATEWAY_API = "topology.kubernetes.io/zone", "gateway.networking.k8s.io/v1"
EAST = {"name": "east", "machines": {"10.1.0.2", "10.1.0.3", "192.0.2.2"}, "served": {"192.0.2.80"}}


def verdict(findings):
    return next(("likely" if each.id else "certain" for each in findings), "")


@pytest.mark.parametrize(
    ("hosts", "site", "expected"),
    [
        (["10.1.0.2", "10.2.0.2", "10.3.0.2"], {"is_reached_privately": True}, ""),
        (["10.1.0.2", "10.1.0.3", "10.3.0.2"], {"is_reached_privately": True}, "certain"),
        (["192.0.2.2", "192.0.2.80", "10.3.0.2"], {}, "certain"),
        (["10.1.0.7", "10.1.0.8", "10.1.0.9"], {}, "likely"),
        (["192.0.2.7", "192.0.2.8", "192.0.2.9"], {}, ""),
        # A cloud gives each private network the same range.
        (["10.1.0.2", "10.1.0.3", "10.1.0.4"], {"of_standbys": {"10.1.0.2"}}, ""),
    ],
)
def test_the_federation_is_lost_with_a_site_that_has_half_of_its_hosts(hosts, site, expected):
    installation = Installation(hosts={address: [address] for address in hosts})
    assert verdict(federation_risks(installation, SiteAddresses(**EAST, **site))) == expected


@pytest.mark.parametrize(
    ("addresses", "expected"),
    [
        (["10.1.0.3", "2001:db8::3"], "certain"),
        (["192.0.2.80"], "certain"),
        (["192.0.2.80", "198.51.100.80"], ""),
        (["10.1.0.50"], "likely"),
        (["10.1.0.1"], ""),
        ([], ""),
    ],
)
def test_the_bucket_is_lost_with_a_site_that_has_all_its_addresses(addresses, expected):
    assert verdict(bucket_risks("s3.test", addresses, SiteAddresses(**EAST))) == expected


def test_one_machine_needs_attention():
    layouts = (Installation(is_local=True), *(Installation(hosts=dict.fromkeys(names, ())) for names in ("a", "abc")))
    assert [[each.id for each in single_machine_warnings(one)] for one in layouts] == [
        ["local-federation"],
        ["one-host"],
        [],
    ]


def test_each_host_that_the_federation_does_not_publish_is_named():
    def obj(version, kind, annotations=None, **spec):
        return {
            "apiVersion": version,
            "kind": kind,
            "metadata": {"name": "x", "annotations": annotations},
            "spec": spec,
        }

    rules = [{}, *({"host": host} for host in ("a.fed.test", "Blog.test", "*.notfed.test", "web.shop.svc"))]
    objects = [
        obj("networking.k8s.io/v1", "Ingress", rules=rules),
        obj(GATEWAY_API, "HTTPRoute", hostnames=["b.apps.fed.test", "blog.test"], rules=[{}]),
        obj(GATEWAY_API, "Gateway", listeners=[{}, {"hostname": "*.apps.fed.test"}, {"hostname": "only.fed.test"}]),
        obj(GATEWAY_API, "GRPCRoute", hostnames=["grpc.fed.test"]),
        obj("v1", "Service", {"external-dns.alpha.kubernetes.io/hostname": "db.test., a.fed.test"}),
        obj("other.test/v1", "Gateway", listeners=["text"]),
    ]
    hosts = ["_.notfed.test", "blog.test", "db.test", "grpc.fed.test", "only.fed.test"]
    assert [each.id for each in host_name_warnings(objects, "fed.test")] == [f"host.{host}" for host in hosts]


def pod(name, cpu="1", **spec):
    container = {"name": name, "resources": {"requests": {"cpu": cpu, "memory": "1Gi"}}}
    return {"metadata": {"name": name, "labels": {"app": "db"}}, "spec": {"containers": [container], **spec}}


def apart(key):
    terms = [{"topologyKey": key, "labelSelector": {"matchLabels": {"app": "db"}}}]
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}
    return [pod(name, affinity=affinity) for name in "ab"]


@pytest.mark.parametrize(
    ("pods", "pool", "fits"),
    [
        ([pod("a"), pod("b")], {}, True),
        ([pod("a"), pod("b"), pod("c")], {}, False),
        ([pod("a", "3")], {"headroom": 9}, False),
        (apart("kubernetes.io/hostname"), {}, False),
        (apart("kubernetes.io/hostname"), {"headroom": 2}, True),
        (apart(ZONE), {"headroom": 2, "zones": ["x"]}, False),
        (apart(ZONE), {"headroom": 2, "zones": ["x", "y"]}, True),
        ([pod("a", nodeSelector={ZONE: "y", "kubernetes.io/arch": "arm64"})], {"zones": ["x", "y"]}, True),
        ([pod("a", nodeSelector={"disk": "ssd"})], {}, False),
        ([pod("a")], {"taints": [{"key": "gpu", "effect": "NoSchedule"}]}, False),
    ],
)
def test_pods_must_fit_the_nodes_that_a_pool_can_add(pods, pool, fits):
    entry = {"name": "spare", "headroom": 1, "allocatable": {"cpu": 2000, "memory": 2**33, "pods": 110}, **pool}
    problem = lack_of_room(Site(nodes=[]), {Key("shop", "shop"): pods}, "east", "west", [entry])
    assert (problem is None) == fits, problem


def test_the_password_of_a_repository_can_be_in_a_private_file(tmp_path, monkeypatch):
    monkeypatch.setenv("RESTIC_PASSWORD", "variable")
    assert repository_password() == "variable"
    (file := tmp_path / "password").write_text("file\n")
    monkeypatch.setenv("RESTIC_PASSWORD_FILE", str(file))
    file.chmod(0o644)
    with pytest.raises(WrongInputError, match="accessible to other users"):
        repository_password()
    file.chmod(0o600)
    assert repository_password() == "file"
