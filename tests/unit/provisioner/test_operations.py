"""Operations and add-ons, on a fake host."""

import contextlib
import itertools

import pytest

from cluster.client.pod_exec import exit_code_of
from cluster.machinery.json_values import contains
from inventory.load import load_cluster
from inventory.sources.nspawn import local_cluster
from provisioner.errors import ProvisionError
from provisioner.operations import etcd
from provisioner.operations.units import kill_unit, restart_units, start_units, stop_units
from provisioner.phases.apply_addons import addons
from provisioner.phases.join_nodes import not_ready
from provisioner.transports.base import CommandResult
from tests.fakes.fake_transport import FakeTransport


async def test_unit_that_fails_to_start_is_reported_with_its_log() -> None:
    transport = FakeTransport("dev-1")
    transport.answers["systemctl"] = lambda argv, stdin: (
        CommandResult(1, "", "Job failed")
        if argv[1] == "start"
        else CommandResult(0, "etcd.service loaded failed\n", "")
    )
    transport.answers["journalctl"] = lambda argv, stdin: CommandResult(
        0, "etcd.service: Failed\nbind: address already in use\n", ""
    )

    with pytest.raises(ProvisionError, match=r"dev-1: cannot start etcd.service: bind: address already in use"):
        await start_units(transport, ["etcd"])


@pytest.mark.parametrize("operation", [start_units, restart_units])
@pytest.mark.parametrize("recovers", [True, False])
async def test_a_start_timeout_counts_only_if_the_next_start_fails_too(monkeypatch, operation, recovers):
    monkeypatch.setattr("provisioner.operations.units._RECOVERY_SECONDS", 60 if recovers else 0.01)
    transport, states = FakeTransport(), itertools.chain(["activating"], itertools.repeat("active" * recovers))
    timeout = CommandResult(1, "", "Job for kubelet.service failed because a timeout was exceeded.")
    transport.answers["systemctl"] = lambda argv, stdin: (
        CommandResult(0, f"{next(states)}\nactive\n", "") if argv[1] == "is-active" else timeout
    )
    transport.answers["journalctl"] = transport.answers["python3"] = lambda argv, stdin: CommandResult(0, "", "")

    with contextlib.nullcontext() if recovers else pytest.raises(ProvisionError, match="a timeout was exceeded"):
        await operation(transport, ["kubelet", "kube-proxy"])


async def test_units_are_started_with_one_command() -> None:
    transport = FakeTransport()
    transport.answers["systemctl"] = lambda argv, stdin: CommandResult(0, "", "")

    await start_units(transport, ["kubelet", "kube-proxy"])

    assert transport.commands == [["systemctl", "start", "kubelet.service", "kube-proxy.service"]]


async def test_etcd_members_are_read_and_a_dead_etcd_has_none() -> None:
    transport = FakeTransport()
    assert await etcd.members(transport) == []
    response = '{"members": [{"ID": 255, "name": "a", "peerURLs": ["https://x:2380"], "isLearner": true}]}'
    transport.answers["/opt/hanse/current/bin/etcdctl"] = lambda argv, stdin: CommandResult(0, response, "")

    assert await etcd.members(transport) == [etcd.EtcdMember("a", "ff", ("https://x:2380",), True)]


def test_fields_added_by_the_server_are_not_a_difference() -> None:
    have = {"metadata": {"name": "x", "uid": "1"}, "ports": [{"port": 53, "nodePort": 0}]}

    assert contains(have, {"metadata": {"name": "x"}, "ports": [{"port": 53}]})
    assert not contains(have, {"ports": [{"port": 54}]})
    assert not contains(have, {"ports": []})


def test_dns_service_has_the_tenth_address_and_is_ignored_by_kube_proxy() -> None:
    spec = local_cluster("dev", 1, "10.89.0.0/24", "/key")

    service = next(obj for _, obj in addons(spec) if obj["kind"] == "Service")

    assert service["spec"]["clusterIP"] == "10.96.0.10"
    assert service["metadata"]["labels"]["service.kubernetes.io/service-proxy-name"] == "cluster-dns"


def test_load_balancer_addresses_become_an_address_pool() -> None:
    text = "hosts: [{name: a, address: 192.0.2.1}]\nnetwork: {load_balancer_addresses: [192.0.2.7, 192.0.2.8/29]}"

    pool = next(obj for _, obj in addons(load_cluster(text, "f")) if obj["kind"] == "ConfigMap")

    assert pool["data"] == {"addresses": "192.0.2.7, 192.0.2.8/29"}


def test_nodes_that_are_missing_or_not_ready_are_named_with_their_reason() -> None:
    spec = local_cluster("dev", 3, "10.89.0.0/24", "/key")
    ready = {"type": "Ready", "status": "True"}
    sick = {"type": "Ready", "status": "False", "message": "no network"}
    nodes = [
        {"metadata": {"name": name}, "status": {"conditions": [condition]}}
        for name, condition in (("dev-1", ready), ("dev-2", sick))
    ]

    assert not_ready(spec, nodes) == {"dev-2": "no network", "dev-3": "no Node object"}


@pytest.mark.parametrize(
    ("status", "code"),
    [
        (b"", 1),
        (b'{"status":"Success"}', 0),
        (b'{"status":"Failure","details":{"causes":[{"reason":"ExitCode","message":"7"}]}}', 7),
        (b'{"status":"Failure"}', 1),
    ],
)
def test_exit_codes_come_from_the_status_channel(status: bytes, code: int) -> None:
    assert exit_code_of(status) == code


@pytest.mark.parametrize("takes_long", [True, False])
async def test_etcd_member_that_stops_too_slowly_is_killed(takes_long: bool) -> None:
    transport = FakeTransport()
    if takes_long:
        transport.answers["timeout"] = lambda argv, stdin: CommandResult(124, "", "")

    await stop_units(transport, ("kubelet", "etcd"))
    await stop_units(transport, ("kubelet",))

    first, *between, stop, reset, other, _ = (command for command in transport.commands if command[1] != "show")
    assert first == ["timeout", "10", "systemctl", "stop", "kubelet.service", "etcd.service"]
    assert between == ([["systemctl", "kill", "--signal=KILL", "etcd.service"]] if takes_long else [])
    assert (stop, reset[1]) == (first[2:], "reset-failed")
    assert other == ["systemctl", "stop", "kubelet.service"]


async def test_killed_unit_is_not_restarted_by_systemd() -> None:
    transport = FakeTransport()
    await kill_unit(transport, "etcd")
    assert [command[1] for command in transport.commands] == ["stop", "kill", "stop", "reset-failed", "show"]


@pytest.mark.parametrize(
    ("stopping", "why"),
    [(CommandResult(4, "", "Operation refused"), "Operation refused"), (CommandResult(0, "", ""), "started it again")],
)
async def test_unit_that_still_runs_after_its_stop_is_an_error(stopping: CommandResult, why: str) -> None:
    shown = "Id=kubelet.service\nActiveState=inactive\nJob=\n\nId=containerd.service\nActiveState=active\nJob=\n"
    transport = FakeTransport()
    transport.answers["systemctl"] = lambda argv, stdin: CommandResult(0, shown, "") if argv[1] == "show" else stopping

    with pytest.raises(ProvisionError, match="cannot stop containerd") as raised:
        await stop_units(transport, ("kubelet", "containerd"))

    assert why in raised.value.why
