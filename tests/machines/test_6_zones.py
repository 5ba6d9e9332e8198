"""A federation publishes names in a zone served by BIND, and can switch back to serving the zone itself."""

import base64
import contextlib
import json
import pathlib
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import dns.exception
import dns.message
import dns.name
import dns.query
import dns.rcode
import dns.tsig
import dns.zone
import pytest

from cluster.testing import control_plane
from federation.dns.key_files import read_key_file
from tests.integration.control_plane_processes import process
from tests.integration.federation.name_servers import SECRET, ZONE, key_file, missing, name_server
from tests.integration.federation.processes import Endpoint
from tests.integration.federation.published_services import World, balance, serve, template
from tests.machines.conftest import BIN, KEEP, NAME, Operator, long_run, run
from tests.waiting import eventually

FEDERATION = f"{NAME}-zones"
WEB = f"web.shop.{FEDERATION}.svc.{ZONE}"
PKI = "/etc/kubernetes/pki"


@dataclass(frozen=True, slots=True)
class Host:
    operator: Operator
    address: str

    def federate(self, *arguments: str) -> Any:
        return federate(self.operator, *arguments)

    def sh(self, script: str) -> str:
        home = self.operator.home / "federation-hosts" / FEDERATION
        argv = ["ssh", "-i", str(home / "ssh" / "id_ed25519"), f"-oUserKnownHostsFile={home / 'known_hosts'}"]
        return run([*argv, f"root@{self.address}", "sh", "-s"], stdin=script, timeout=60).out.strip()


def federate(operator: Operator, *arguments: str) -> Any:
    done = run([str(BIN / "federate"), *arguments, "--json"], env=operator.env, timeout=600)
    assert done.code == 0, done.out + done.err
    return json.loads(done.out.splitlines()[-1])


@pytest.fixture(scope="module")
def host(operator: Operator) -> Iterator[Host]:
    try:
        made = federate(operator, "init", FEDERATION, "--nodes=1", f"--dns-zone={ZONE}")
        yield Host(operator, made["server"].removeprefix("https://").partition(":")[0])
    finally:
        if not KEEP:
            federate(operator, "destroy", FEDERATION)


@long_run
def test_restarted_name_server_answers_while_the_api_server_is_down(host: Host) -> None:
    def serial() -> int | None:
        with contextlib.suppress(OSError, dns.exception.DNSException):
            answer = dns.query.udp(dns.message.make_query(ZONE, "SOA"), host.address, timeout=1).answer
            return answer[0][0].serial if answer else None
        return None

    before = eventually(serial, "the zone is served")
    eventually(lambda: host.sh("ls /var/lib/hanse-federation-dns"), "the zone is saved")
    main_pid = "systemctl show --property=MainPID --value federation-dns"
    killed = host.sh(main_pid)
    host.sh("systemctl stop federation-apiserver; systemctl kill --signal=KILL federation-dns")
    try:
        eventually(lambda: host.sh(main_pid) not in (killed, "0"), "the name server is restarted")
        assert eventually(serial, "the saved zone is served") == before
        assert host.sh("systemctl is-active federation-apiserver") != "active"
    finally:
        host.sh("systemctl start federation-apiserver")


@long_run
@pytest.mark.skipif(bool(missing("bind")), reason=missing("bind") or "installed")
async def test_the_zone_moves_to_bind_and_back(host: Host, tmp_path: pathlib.Path) -> None:
    gateway = f"{host.address.rpartition('.')[0]}.1"
    (tmp_path / "server").mkdir()
    async with name_server("bind", tmp_path / "server", gateway) as port:
        key = key_file(tmp_path / "key", "fed-a")
        given = ("--dns-provider=rfc2136", f"--dns-server={gateway}:{port}", f"--dns-key-file={key}")
        assert host.federate("init", FEDERATION, *given)["warnings"] == []
        assert host.sh(f"stat -c '%U %a' {PKI}/zone-update.key") == "hanse-controller-manager 600"
        assert host.sh("systemctl is-active federation-dns") != "active"
        assert host.federate("init", FEDERATION)["changes"] == 0
        _names_are_published(host, port, tmp_path)
    _is_in_no_record(host)

    secondary = host.federate("init", FEDERATION, "--dns-provider=embedded", f"--dns-secondary={gateway}:{port}")
    assert host.sh("systemctl is-active federation-dns") == "active"
    assert host.sh(f"stat -c '%U %a' {PKI}/zone-transfer.key") == "hanse-dns 600"
    assert host.sh(f"ls {PKI}/zone-update.key") == ""
    assert host.federate("dns", "status", "--pending", f"--federation={FEDERATION}") == {"steps": []}
    [tsig] = read_key_file(pathlib.Path(secondary["dnsTransferKeyFile"]))
    ring = {dns.name.from_text(tsig.name): dns.tsig.Key(tsig.name, tsig.secret, "hmac-sha256")}
    responses = dns.query.xfr(
        host.address, ZONE, keyring=ring, keyname=tsig.name, keyalgorithm="hmac-sha256", lifetime=10
    )
    assert dns.zone.from_xfr(responses).get_rdataset(WEB.removesuffix(f".{ZONE}"), "A") is not None


def _names_are_published(host: Host, port: int, folder: pathlib.Path) -> None:
    """Check the records of a member on this machine, which the host reaches only through the agent's tunnel."""
    config = host.operator.home / "federations" / FEDERATION / "kubeconfig"
    with control_plane() as plane:
        invited = host.federate("join", "edge", "--pull", f"--federation={FEDERATION}")
        argv = (sys.executable, "-m", "federation.agent", f"--kubeconfig={plane.kubeconfig}", *invited["arguments"])
        with process(folder / "agent.log", *argv):
            existing = Endpoint(folder, f"https://{host.address}:6443", config)
            world = World(existing, port, {"edge": Endpoint(folder, plane.url, plane.kubeconfig)})
            eventually(lambda: "Ready" in existing.kubectl("get", "clusters").stdout, "the member is ready", timeout=60)
            template(world, "web", "LoadBalancer")
            balance(world, "edge", "web", "192.0.2.1")
            serve(world, "edge", "web")
            world.answers(["192.0.2.1"], WEB, seconds=40)
            assert host.federate("dns", "status", "--pending", f"--federation={FEDERATION}") == {"steps": []}


def _is_in_no_record(host: Host) -> None:
    """Check that the key is only in its files, and not in run records or process arguments."""
    secret = base64.b64encode(SECRET).decode()
    for file in (host.operator.home / "federation-hosts" / FEDERATION).glob("*"):
        with contextlib.suppress(IsADirectoryError, UnicodeDecodeError):
            assert secret not in file.read_text(), file
    assert secret not in host.sh("ps -eo args; journalctl --no-pager -o cat; cat /etc/systemd/system/*.service")
