"""A federation has one, three or five hosts; other configurations are rejected with a clear error."""

import pytest

from inventory.errors import InvalidInventoryError
from inventory.load import load_cluster
from inventory.model import FederationSettings, Role, ZoneSettings
from inventory.sources.nspawn import local_cluster
from provisioner.actions.describe import ClusterOptions, describe_options
from provisioner.state import FEDERATION, ClusterHome

ZONE = FederationSettings(zone="fed.example.com")


def test_three_hosts_are_a_quorum_and_share_an_address() -> None:
    spec = local_cluster("prod", 3, "10.89.4.0/24", "/key", federation=ZONE)
    roles = {Role.FEDERATION, Role.NAME_SERVER, Role.ETCD, Role.API_ADDRESS}
    assert {host.roles for host in spec.hosts} == {frozenset(roles)}
    assert spec.api_endpoint == "https://10.89.4.254:6443"
    assert spec.api_servers == tuple(f"https://10.89.4.{n}:6443" for n in (11, 12, 13))
    assert spec.service_account_issuer == "https://prod.fed.example.com"


def test_single_host_uses_an_embedded_store() -> None:
    spec = local_cluster("prod", 1, "10.89.4.0/24", "/key", federation=ZONE)
    assert spec.hosts[0].roles == {Role.FEDERATION, Role.NAME_SERVER}
    assert spec.api_endpoint == "https://10.89.4.11:6443"


@pytest.mark.parametrize(("machines", "why"), [(2, "an even number"), (4, "an even number"), (7, "use 1, 3 or 5")])
def test_other_sizes_are_rejected(machines: int, why: str, tmp_path) -> None:
    options = ClusterOptions(hosts=tuple(f"192.0.2.{n + 1}" for n in range(machines)), dns_zone=ZONE.zone)
    with pytest.raises(InvalidInventoryError, match=f"a federation cannot have {machines} hosts: .*{why}"):
        describe_options(ClusterHome(tmp_path, "prod", kind=FEDERATION), options)


@pytest.mark.parametrize("zone", ["", "com", "-x.example.com", "a..b", "x" * 64 + ".com", ".".join(["abcdefghi"] * 30)])
def test_invalid_zone_is_rejected(zone: str) -> None:
    with pytest.raises(InvalidInventoryError, match="is not a valid DNS zone"):
        local_cluster("prod", 1, "10.89.4.0/24", "/key", federation=FederationSettings(zone=zone))


def test_hosts_are_not_name_servers_for_an_external_zone() -> None:
    elsewhere = FederationSettings(zone="fed.example.com", served=ZoneSettings(provider="route53"))
    assert local_cluster("prod", 1, "10.89.4.0/24", "/key", federation=elsewhere).hosts[0].roles == {Role.FEDERATION}


@pytest.mark.parametrize(
    ("served", "why"),
    [
        (ZoneSettings(provider="post"), 'unknown provider "post"'),
        (ZoneSettings(provider="rfc2136", servers=("192.0.2.1 --v=9",)), "characters that are not allowed"),
        (ZoneSettings(provider="route53", zone_id="Z1\nUser=root"), "characters that are not allowed"),
    ],
)
def test_settings_that_are_unsafe_in_a_unit_are_rejected(served: ZoneSettings, why: str) -> None:
    with pytest.raises(InvalidInventoryError, match=why):
        local_cluster(
            "p", 1, "10.89.4.0/24", "/key", federation=FederationSettings(zone="fed.example.com", served=served)
        )


def test_inventory_must_not_specify_a_clusters_roles() -> None:
    text = "hosts: [{name: a, address: 192.0.2.1, roles: [master]}]"
    with pytest.raises(InvalidInventoryError, match="runs either everything or"):
        load_cluster(text, "f", federation=ZONE)


def test_inventory_can_specify_a_virtual_address() -> None:
    hosts = "".join(f"- {{name: h{n}, address: 192.0.2.{n}}}\n" for n in (1, 2, 3))
    text = f"control_plane: {{virtual_address: 192.0.2.9}}\nhosts:\n{hosts}"
    spec = load_cluster(text, "f", federation=ZONE)
    assert spec.api_endpoint == "https://192.0.2.9:6443"
    assert all(host.has(Role.API_ADDRESS) for host in spec.hosts)
    with pytest.raises(InvalidInventoryError, match=r"192\.0\.2\.2 is a host's address"):
        load_cluster(text.replace("192.0.2.9", "192.0.2.2"), "f", federation=ZONE)
    with pytest.raises(InvalidInventoryError, match="requires more than one host"):
        load_cluster(
            text.replace("- {name: h2, address: 192.0.2.2}\n- {name: h3, address: 192.0.2.3}\n", ""),
            "f",
            federation=ZONE,
        )


def test_local_machines_of_a_cluster_can_be_in_a_region() -> None:
    spec = local_cluster("east", 2, "10.89.4.0/24", "/key", labels={"topology.kubernetes.io/region": "east"})
    assert [dict(host.labels) for host in spec.hosts] == [{"topology.kubernetes.io/region": "east"}] * 2
    with pytest.raises(InvalidInventoryError, match="is not a valid label value"):
        local_cluster("east", 1, "10.89.4.0/24", "/key", labels={"topology.kubernetes.io/region": "no no"})


def test_hosts_behind_nat_are_reached_at_their_forwarded_ports() -> None:
    text = """
    control_plane: {load_balancer: api.fed.example.com}
    hosts:
      - {name: a, address: 10.0.0.2, public_address: 192.0.2.1}
      - {name: b, address: 10.0.0.2, public_address: 192.0.2.2, public_ports: {api: 7443, etcd_peer: 7380}}
      - {name: c, address: 192.0.2.3, roles: [etcd]}
    """
    spec = load_cluster(text, "f", federation=ZONE)
    assert spec.api_servers == spec.api_urls == ("https://192.0.2.1:6443", "https://192.0.2.2:7443")
    assert spec.hosts[1].etcd_peer_url == "https://192.0.2.2:7380"
    assert (spec.name_servers, spec.api_name) == (("192.0.2.1", "192.0.2.2"), "api.fed.example.com")
    assert spec.hosts[2].roles == {Role.ETCD}


@pytest.mark.parametrize(
    ("first", "second", "why"),
    [
        ("public_address: 192.0.2.1", "public_address: 192.0.2.1", "port 6443 of 192.0.2.1 is already forwarded"),
        ("public_ports: {api: 7443}", "", "requires public_address"),
        ("roles: [etcd]", "roles: [etcd]", "no host would serve the API"),
    ],
)
def test_impossible_layouts_are_rejected(first: str, second: str, why: str) -> None:
    hosts = f"{{name: a, address: 10.0.0.1, {first}}}, {{name: b, address: 10.0.0.2, {second}}}"
    with pytest.raises(InvalidInventoryError, match=why):
        load_cluster(f"hosts: [{hosts}, {{name: c, address: 10.0.0.3, roles: [etcd]}}]", "f", federation=ZONE)
