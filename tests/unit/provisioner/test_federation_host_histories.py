"""Changes of a federation's hosts, and the take-over after most members are lost, on simulated hosts."""

import dataclasses
import json
import random

import pytest
from click.testing import CliRunner

from cluster.data.leases.federation_trust import ANNOTATION, Trust
from cluster.pki.pinning import pins_of
from federation.agent.discovery import parse_cluster_info
from federation.cli import federate
from federation.host import hosts
from federation.host.home import Home
from federation.host.host_problems import state_of_hosts
from provisioner.actions.describe import ClusterOptions, describe_options
from provisioner.actions.inventory_file import read_inventory
from provisioner.errors import InventoryError
from provisioner.state import FEDERATION, ClusterHome
from tests.operators.commands import create
from tests.operators.history import Fault, Step, run_history
from tests.operators.properties import follow_advice
from tests.operators.simulated.site import simulated_site
from tests.operators.team import Team


@pytest.mark.parametrize(
    ("is_federation", "makes_machines", "steps"),
    [
        (True, True, [Step("add_masters"), Step("remove_masters"), Step("lose_host", Fault.KILL, 40)]),
        (True, False, [Step("replace_host"), Step("enable_offsite"), Step("lose_everything")]),
        (True, True, [Step("take_over")]),
        (False, False, [Step("take_over")]),
    ],
)
def test_history(tmp_path, is_federation, makes_machines, steps):
    with simulated_site(tmp_path / "site", makes_machines=makes_machines, is_federation=is_federation) as site:
        run_history(site, 1, steps, (3, 0))


@pytest.fixture
def team(tmp_path):
    with simulated_site(tmp_path / "site", makes_machines=False, is_federation=True) as site:
        team = Team(site, random.Random(1))
        team.succeed(*create(team, 3, 0))
        follow_advice(team)
        yield team


def test_status_fails_while_hosts_have_two_stores_and_snapshots_come_from_the_newer_one(team):
    for host in ("host-1", "host-2"):
        team.site.power_off(host)
    team.succeed("etcd", "restore", "sim", "--from-data-dir=host-3", "--without=host-1", "--without=host-2")
    team.site.power_on()

    status = team.run(["status", "sim"])
    assert status.exit_code == team.run(["etcd", "status", "sim"]).exit_code == 1
    assert [host["has_outdated_store"] for host in status.events[-1]["hosts"]] == [True, True, False]
    assert team.succeed("etcd", "snapshot", "sim").events[-1]["revision"] > 10**9
    assert "it has the current store" in str(team.run(["etcd", "repair", "sim", "--replace", "host-3"]))


def test_a_rotation_publishes_the_cas_and_waits_for_the_agents(team):
    [etcd] = team.site._world.etcd_clusters.values()
    info = "/api/v1/namespaces/kube-public/configmaps/cluster-info"
    kubeconfig = json.dumps({"clusters": [{"name": "", "cluster": {}}]})
    etcd.put(info, {"metadata": {"name": "cluster-info"}, "data": {"kubeconfig": kubeconfig}})
    etcd.put("/apis/federation/v1beta1/clusters/edge", {"metadata": {"name": "edge"}, "spec": {"syncMode": "Pull"}})

    def published():
        found = parse_cluster_info(json.dumps(etcd.objects[info]).encode())
        return pins_of(found.authority), found.signer

    def rotate_after_the_agent_has_followed():
        authorities, signer = published()
        metadata = {"name": "cluster-edge", "annotations": {ANNOTATION: Trust(authorities, signer).text()}}
        etcd.put(
            "/apis/coordination.k8s.io/v1/namespaces/federation-system/leases/cluster-edge", {"metadata": metadata}
        )
        return team.run(["certs", "rotate-ca", team.cluster])

    assert "the agent of edge has never reported" in str(team.run(["certs", "rotate-ca", team.cluster]).events)
    (old, new), signer = published()
    assert signer == old
    assert "has no certificate from the new CA" in str(rotate_after_the_agent_has_followed().events)
    assert published() == ((old, new), new)
    assert rotate_after_the_agent_has_followed().exit_code == 0
    assert published() == ((new,), new)


def test_timeouts_follow_the_delay_unless_the_inventory_sets_them(team):
    team.site.set_round_trip(0.18)
    team.succeed("cluster", "sim")
    inventory = team.inventory()
    assert (inventory["etcd"]["heartbeat_interval"], inventory["etcd"]["election_timeout"]) == (400, 4000)

    inventory["etcd"] = {"heartbeat_interval": 250}
    team.succeed("cluster", "sim", team.inventory_option(inventory))
    assert team.inventory()["etcd"]["heartbeat_interval"] == 250


def test_an_even_number_of_hosts_is_rejected_with_the_command_that_works(team):
    result = team.run(["nodes", "remove", "sim", "host-1"])
    assert result.exit_code == 2
    assert "provision nodes replace --federation sim HOST" in str(result)


def test_problems_of_the_hosts_name_the_take_over_first(team):
    for host in ("host-1", "host-2"):
        team.site.power_off(host)
    problems = state_of_hosts(team.run(["status", "sim"]).events[-1]).problems
    assert [(problem.reason, problem.subject) for problem in problems[:3]] == [
        ("QuorumLost", ""),
        ("HostDown", "host-1"),
        ("HostDown", "host-2"),
    ]
    take_over = "provision etcd restore --federation sim --from-data-dir host-3 --without host-1 --without host-2"
    assert problems[0].command == take_over


def test_a_host_gets_the_advice_that_is_about_it(team):
    team.site.power_off("host-2")
    status = team.run(["status", "sim"]).events[-1]
    assert status["advice"][0]["hosts"] == ["host-2"]
    status["advice"].insert(0, {"command": "other", "reason": "Unlike host-2.", "manual_step": "", "hosts": ["host-1"]})
    assert state_of_hosts(status).problems[0].command == "provision status --federation sim"


@pytest.mark.parametrize(
    ("third", "etcd", "waits"),
    [("10.0.0.3", {}, False), ("10.0.7.3", {}, True), ("10.0.7.3", {"wait_for_all_members": False}, False)],
)
def test_a_new_federation_in_several_networks_waits_for_all_members(tmp_path, third, etcd, waits):
    hosts = [
        {"name": f"h{number}", "address": address} for number, address in enumerate(("10.0.0.1", "10.0.0.2", third))
    ]
    home, described = describe(tmp_path, hosts=hosts, etcd=etcd)
    assert described.spec.etcd.wait_for_all_members is waits

    home.make()
    home.write_record(dataclasses.replace(described.record, edits={}))
    assert not describe(tmp_path, hosts=hosts, etcd=etcd)[1].spec.etcd.wait_for_all_members, "it exists"


def test_the_api_name_leaves_out_hosts_on_whose_port_a_cluster_may_listen(tmp_path):
    hosts = [
        {"name": f"h{number}", "address": f"10.0.0.{number}", "shares_machine": number > 1} for number in (1, 2, 3)
    ]
    home, (spec, record) = describe(tmp_path, hosts=hosts, control_plane={"load_balancer": "api.fed.example.com"})
    assert (spec.api_endpoint, spec.api_name_addresses) == (
        "https://api.fed.example.com:7443",
        ("10.0.0.2", "10.0.0.3"),
    )
    assert [host.etcd_peer_url for host in spec.hosts[:2]] == ["https://10.0.0.1:2380", "https://10.0.0.2:7380"]

    home.make()
    home.write_record(record)
    with pytest.raises(InventoryError, match="cannot change shares_machine of h1"):
        describe(tmp_path, hosts=[host | {"shares_machine": True} for host in hosts])


def describe(folder, **inventory):
    (folder / "hosts.yaml").write_text(json.dumps(inventory))
    home = ClusterHome(folder, "prod", kind=FEDERATION)
    options = ClusterOptions(inventory=read_inventory(folder / "hosts.yaml"), dns_zone="fed.example.com")
    return home, describe_options(home, options)


def test_federate_takes_the_dns_settings_from_a_state_that_it_did_not_create(team, tmp_path, monkeypatch):
    (key := tmp_path / "transfer.key").write_text('key "k" { algorithm hmac-sha256; secret "c2VjcmV0"; };\n')
    team.succeed("cluster", "sim", "--dns-secondary=192.0.2.7", f"--dns-transfer-key-file={key}")
    monkeypatch.setenv("HANSE_HOME", str(team.site.home(0)))
    monkeypatch.setattr(hosts, "provision", lambda arguments, _: team.succeed(*arguments).events[-1])

    result = CliRunner().invoke(federate, ["init", "sim", "--json"])

    assert json.loads(result.stdout)["changes"] == 0
    config = Home("sim").require()
    assert (config.dns_zone, config.dns_secondaries, len(config.name_servers)) == ("fed.example.com", "192.0.2.7", 3)
    assert Home("sim").transfer_key(config).read_text() == key.read_text()


def test_errors_of_shared_code_name_the_federations_commands(team):
    for host in ("host-1", "host-2"):
        team.site.power_off(host)
    inventory = team.inventory()
    inventory["hosts"].append(team.site.new_host())
    result = team.run(["nodes", "replace", "sim", "host-1", "--dead", team.inventory_option(inventory)])
    assert "`provision status --federation NAME`" in str(result)
    assert "`provision etcd restore --federation NAME`" in str(result)


def test_stop_also_stops_services_that_are_still_starting(team):
    """After a power cut, etcd waits for its peers, and the API server for etcd."""
    host = team.site._world.named("host-1")
    for unit in ("etcd", "federation-apiserver"):
        host.processes[unit].is_ready = False
    for name in ("host-2", "host-3"):
        team.site._world.named(name).stop("etcd")

    assert "host-1: etcd" in team.succeed("stop", "sim").events[-1]["stopped"]
    assert not host.processes


def test_a_restore_stops_an_api_server_that_waits_for_etcd(team):
    snapshot = team.succeed("etcd", "snapshot", "sim").events[-1]["snapshot"]
    hosts = team.site._world.hosts.values()
    for host in hosts:
        host.stop("etcd")
        host.stop("federation-controller-manager")
        host.processes["federation-apiserver"].is_ready = False
    waiting = {host.processes["federation-apiserver"].started for host in hosts}

    team.succeed("etcd", "restore", "sim", snapshot, "--yes")

    assert waiting.isdisjoint(host.processes["federation-apiserver"].started for host in hosts)


@pytest.mark.parametrize("is_reinstalled", [True, False])
def test_a_new_public_address_is_rejected_and_comes_with_a_replacement_of_the_host(team, is_reinstalled):
    inventory = team.inventory()
    if is_reinstalled:
        new = {"name": "host-3", "address": team.site.reinstall("host-3", keeps_address=False)}
    else:
        team.site.destroy_host("host-3")
        new = team.site.new_host()
    inventory["hosts"][-1]["public_address"] = new["address"]

    rejected = team.run(["cluster", "sim", team.inventory_option(inventory)])
    assert rejected.exit_code == 2
    assert "cannot change the public address of host-3 / the other etcd members know it as" in str(rejected)

    inventory["hosts"][-1] |= new
    option = "--accept-new-host-keys" if is_reinstalled else "--dead"
    team.succeed("nodes", "replace", "sim", "host-3", team.inventory_option(inventory), option)
    assert team.succeed("status", "sim").events[-1]["healthy"]
    assert team.inventory()["hosts"][-1]["public_address"] == new["address"]
