"""DNS provider settings and zone keys in a federation's units."""

import dataclasses
import ipaddress
import pathlib
import shlex

import jinja2
import pytest
import yaml
from ansible.plugins.filter.core import get_hash

import playbooks
from cluster.dns.names import encode_name
from cluster.dns.wire import Type
from federation.controller_manager.__main__ import parse as parse_manager_flags
from federation.dns_server.__main__ import parse_flags
from federation.dns_server.zone import FederationZone
from inventory.ansible_export import cluster_variables
from inventory.model import FederationSettings, ZoneSettings
from inventory.sources.nspawn import local_cluster

TEMPLATES = pathlib.Path(playbooks.__path__[0]) / "roles" / "federation" / "templates"


def command(unit: str, served: ZoneSettings, api_name: str = "", **keys: str) -> list[str]:
    """Return the unit's command line as a list of arguments."""
    spec = local_cluster(
        "prod", 3, "10.89.4.0/24", "/key", federation=FederationSettings(zone="fed.example.com", served=served)
    )
    spec = dataclasses.replace(spec, control_plane=dataclasses.replace(spec.control_plane, load_balancer=api_name))
    host = {"name": spec.hosts[0].name, "address": spec.hosts[0].address, "ports": spec.hosts[0].ports}
    environment = jinja2.Environment(loader=jinja2.FileSystemLoader(TEMPLATES), trim_blocks=True)
    environment.filters["hash"] = get_hash
    text = environment.get_template(f"{unit}.service.j2").render(
        hanse_cluster=cluster_variables(spec),
        hanse_host=host,
        hanse_pki=keys,
        hanse_settings={"flags": {"apiserver": [], "controller_manager": ["--emulated-version=1.37"]}},
        lookup=lambda _, path: pathlib.Path(path).read_text(),
        **yaml.safe_load((TEMPLATES.parent / "defaults" / "main.yml").read_text()),
    )
    joined = text.replace("\\\n", " ")
    [line] = [line for line in joined.splitlines() if line.startswith("ExecStart=")]
    assert "\n\n[Install]" in joined
    return shlex.split(line.removeprefix("ExecStart="))


def test_controller_manager_gets_the_key_for_an_external_zone() -> None:
    served = ZoneSettings(provider="rfc2136", servers=("192.0.2.1", "192.0.2.2:5353"))
    words = command("federation-controller-manager", served, **{"zone-update.key": "/k"})
    expected = {
        "--emulated-version=1.37",
        "--dns-provider=rfc2136",
        "--dns-server=192.0.2.1",
        "--dns-server=192.0.2.2:5353",
        "--dns-key-file=/etc/kubernetes/pki/zone-update.key",
        "--cluster-signing-key-file=/etc/kubernetes/pki/ca.key",
    }
    assert expected <= set(words)


def test_a_hosted_zone_has_its_id_and_credentials() -> None:
    served = ZoneSettings(provider="route53", zone_id="Z1", private=True)
    words = command("federation-controller-manager", served, **{"zone-credentials": "/c"})
    assert {"--dns-provider=route53", "--dns-zone-id=Z1", "--dns-private-zone"} <= set(words)
    assert "--dns-credentials-file=/etc/kubernetes/pki/zone-credentials" in words


@pytest.mark.parametrize("secondaries", [(), ("192.0.2.7", "ns9.example.com=192.0.2.9")])
def test_name_servers_get_their_secondaries(secondaries: tuple[str, ...]) -> None:
    words = command("federation-dns", ZoneSettings(secondaries=secondaries))
    assert [word for word in words if "secondary" in word] == [f"--secondary={secondary}" for secondary in secondaries]
    assert sum(word.startswith("--name-server=") for word in words) == 3
    assert not any("transfer" in word for word in words)


def test_apiserver_keeps_serving_during_virtual_ip_handover() -> None:
    assert "--shutdown-delay-duration=4s" in command("federation-apiserver", ZoneSettings())


def test_changed_transfer_key_changes_the_unit(tmp_path: pathlib.Path) -> None:
    key = tmp_path / "key"
    key.write_text("one")
    words = command("federation-dns", ZoneSettings(secondaries=("192.0.2.7",)), **{"zone-transfer.key": str(key)})
    assert words[-1] == "--transfer-key-file=/etc/kubernetes/pki/zone-transfer.key"


def test_name_servers_resolve_the_name_of_the_api_to_all_hosts() -> None:
    flags = parse_flags(command("federation-dns", ZoneSettings(), "api.fed.example.com")[1:])
    zone = FederationZone(flags.zone, {"ns1.fed.example.com": []}, addresses=flags.address_record)
    records = [record for record in zone.records() if record[0] == encode_name("api.fed.example.com")]
    assert {record[1] for record in records} == {Type.A}
    assert {str(ipaddress.ip_address(record[3])) for record in records} == {f"10.89.4.{n}" for n in (11, 12, 13)}


def test_controller_manager_gets_the_other_hosts_whose_loss_it_reports() -> None:
    options = parse_manager_flags(command("federation-controller-manager", ZoneSettings())[1:])
    assert [(name, url.port) for name, url in options.other_host] == [("prod-2", 2379), ("prod-3", 2379)]
