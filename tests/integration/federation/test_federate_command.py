"""The `federate` command: creates a federation, restarts failed services, reports status and cleans up."""

import asyncio
import base64
import json
import pathlib
import socket
import ssl
import stat
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import dns.exception
import dns.query
import dns.rcode
import dns.tsig
import dns.xfr
import dns.zone
import psutil
import pytest
import yaml

from cluster.cli_support.grafana.render import FEDERATION_DASHBOARDS
from federation.dns.key_files import read_key_file
from federation.host.processes import Processes
from federation.host.supervisor import supervisor_of
from tests.integration.federation.command import federate, run_federate
from tests.integration.federation.name_servers import resolver, until_resolves
from tests.integration.federation.processes import Endpoint
from tests.kubectl import needs_kubectl
from tests.ports import free_ports
from tests.waiting import TIMEOUT, eventually, until


@dataclass(frozen=True, slots=True)
class Operator:
    home: pathlib.Path

    @property
    def folder(self) -> pathlib.Path:
        return self.home / "federations" / "prod"

    def run(self, *arguments: str) -> "subprocess.CompletedProcess[str]":
        return run_federate(self.home, *arguments)

    def json(self, *arguments: str) -> dict[str, Any]:
        return federate(self.home, *arguments)

    def pid(self) -> int:
        return int(json.loads((self.folder / "run" / "apiserver.pid").read_text())["pid"])


@pytest.fixture
def operator(tmp_path: pathlib.Path) -> Iterator[Operator]:
    operator = Operator(tmp_path / "hanse")
    try:
        yield operator
    finally:
        operator.run("stop", "prod")


def init(operator: Operator, *more: str) -> dict[str, Any]:
    port, dns, metrics = free_ports(3)
    ports = more or (f"--secure-port={port}", f"--dns-port={dns}", f"--metrics-port={metrics}")
    return operator.json("init", "prod", "--dns-zone=Fed.Example.com.", *ports)


def metrics_of(operator: Operator, port: int, token: str) -> tuple[int, str]:
    """Return the status code and body of the controller manager's metrics."""
    context = ssl.create_default_context(cafile=operator.folder / "pki" / "ca.crt")
    request = urllib.request.Request(f"https://127.0.0.1:{port}/metrics", headers={"Authorization": f"Bearer {token}"})
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            with urllib.request.urlopen(request, timeout=10, context=context) as response:
                reply = response.status, response.read().decode()
            if "federation_tombstones" in reply[1] or time.monotonic() > deadline:
                return reply
        except urllib.error.HTTPError as rejected:
            with rejected:
                return rejected.code, rejected.read().decode()
        except urllib.error.URLError:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.2)


async def check_that_names_outlive_the_api_server(
    operator: Operator, services: Processes, port: int, name: str
) -> None:
    saved = operator.folder / "dns" / "fed.example.com.json"
    await until(lambda: saved.exists() and "*.apps" in saved.read_text(), "the zone is saved")
    services.stop("apiserver")
    services.start(supervisor_of(services))
    name_server = services.running("dns-server")
    assert name_server is not None
    name_server.kill()
    await until(lambda: services.running("dns-server") not in (None, name_server), "the name server is restarted")
    await until_resolves(port, name, ["192.0.2.1"])
    (where := operator.home / "resolver").mkdir()
    async with resolver(where, port) as resolver_port:
        await until_resolves(resolver_port, name, ["192.0.2.1"])
        for host in ("fed.example.com", "shop.apps.fed.example.com"):
            await until_resolves(resolver_port, host, ["192.0.2.2"])
        await until_resolves(resolver_port, f"other.{name}", [], dns.rcode.NXDOMAIN)
    assert services.running("apiserver") is None


@needs_kubectl
@pytest.mark.timeout(180)  # it starts the API server four times
def test_federation_lifecycle_from_init_to_destroy(operator: Operator) -> None:
    made = init(operator)
    assert "apiserver" in made["started"]
    assert stat.S_IMODE((operator.folder / "kubeconfig").stat().st_mode) == 0o600
    assert stat.S_IMODE((operator.folder / "pki" / "ca.key").stat().st_mode) == 0o600
    assert 'current-context": "hanse-federation-prod' in operator.run("kubeconfig").stdout
    status = operator.json("status")
    assert (status["clusters"], status["placements"]["total"], status["dnsZone"]) == ([], 0, "fed.example.com")
    assert status["services"]["apiserver"] == operator.pid()

    described = json.loads((operator.folder / "federation.json").read_text())
    token = json.loads((operator.folder / "kubeconfig").read_text())["users"][0]["user"]["token"]
    assert "federation_tombstones" in metrics_of(operator, described["metrics_port"], token)[1]
    assert metrics_of(operator, described["metrics_port"], "wrong")[0] in (401, 403)

    # Stop the controllers, which would delete records that have no Service.
    services = Processes(operator.folder / "run")
    services.stop("supervisor")
    services.stop("controller-manager")
    record = {"name": "web.shop.prod.svc.fed.example.com", "type": "A", "ttl": 5, "stale": True}
    record_set = {
        "apiVersion": "federation.hanse.io/v1beta1",
        "kind": "DNSRecordSet",
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {"records": [{**record, "targets": [{"value": "192.0.2.1", "cluster": "east"}]}]},
    }
    api = Endpoint(operator.home, made["server"], operator.folder / "kubeconfig")
    api.did("create", "-f", "-", stdin=json.dumps(record_set))
    rule = "--rule=ns1.fed.example.com/=web:80"
    assert "one of the zone's name servers" in api.kubectl("create", "ingress", "web", rule).stderr
    assert operator.json("status")["dns"] == {"recordSets": 1, "records": 1, "stale": 1, "failing": 0}
    message = operator.run("dns", "status").stdout
    assert message == "web.shop.prod.svc.fed.example.com 5 A 192.0.2.1 (east)  [stale: serving last known targets]\n"
    missing = {"name": record["name"], "cluster": "west", "published": False, "reason": "NotServing", "message": "why"}
    patch = json.dumps({"status": {"clusterProblems": [missing]}})
    api.did("patch", "dnsrecordset", "web", "--subresource=status", "--type=merge", "-p", patch)
    explanation = f"west is missing from {record['name']}: why.\n"
    assert operator.run("dns", "status", f"{record['name']}.").stdout == message + explanation
    assert "not in the federation's zone, fed.example.com." in operator.run("dns", "status", "example.org").stdout
    listed = operator.run("dns", "status")
    assert (listed.stdout, listed.stderr) == (message, explanation)
    assert operator.json("dns", "status", "other.fed.example.com") == {"records": [], "clusterProblems": []}
    assert f"Warning: Member cluster {explanation}" in operator.run("status", "--check").stdout

    hosts = [
        {"name": host, "type": "A", "ttl": 5, "targets": [{"value": "192.0.2.2"}]}
        for host in ("fed.example.com", "*.apps.fed.example.com")
    ]
    api.did(
        "create", "-f", "-", stdin=json.dumps(record_set | {"metadata": {"name": "hosts"}, "spec": {"records": hosts}})
    )
    asyncio.run(check_that_names_outlive_the_api_server(operator, services, described["dns_port"], record["name"]))
    assert operator.json("init", "prod")["started"] == ["apiserver", "controller-manager"]

    login = operator.json("ui")
    assert login["url"] == f"{made['server']}/board/"
    anybody = Endpoint(operator.home, made["server"], pathlib.Path("/dev/null"))
    viewer = (
        "--token",
        login["token"],
        "--server",
        made["server"],
        "--insecure-skip-tls-verify",
        "--kubeconfig=/dev/null",
    )
    assert anybody.kubectl(*viewer, "get", "clusters.federation,dnsrecordsets", "-A").returncode == 0
    for more in (("get", "secrets", "-A"), ("delete", "dnsrecordset", "web"), ("get", "configmaps")):
        assert "forbidden" in anybody.kubectl(*viewer, *more).stderr

    folder = operator.home / "for-grafana"
    assert operator.json("grafana", "prod", f"--output={folder}")["folder"] == str(folder)
    [source] = yaml.safe_load((folder / "datasources" / "hanse-prod.yaml").read_text())["datasources"]
    assert source["url"] == f"{made['server']}/prometheus"
    assert stat.S_IMODE((folder / "datasources" / "hanse-prod.yaml").stat().st_mode) == 0o600
    assert len(list((folder / "dashboards" / "hanse").iterdir())) == len(FEDERATION_DASHBOARDS)

    # A second run changes nothing.
    first = operator.pid()
    again = operator.json("init", "prod")
    assert "apiserver" not in again["started"]
    assert operator.pid() == first

    # A killed service is restarted with its stored data.
    psutil.Process(first).kill()
    eventually(lambda: operator.pid() != first and operator.run("status").returncode == 0, "the API server is back")

    # A stopped federation stays down until the next init.
    assert operator.json("stop", "prod")["stopped"] == ["dns-server", "controller-manager", "apiserver"]
    assert (services.recorded(), services.running("supervisor")) == ([], None)
    down = operator.run("status")
    assert down.returncode == 4
    assert "is unreachable" in down.stderr
    assert "apiserver" in operator.json("init", "prod")["started"]
    assert operator.json("status")["clusters"] == []

    other = operator.run("init", "prod", "--dns-zone=other.example.com")
    assert other.returncode == 2
    assert "dns_zone is fed.example.com, not other.example.com" in other.stderr

    last = operator.pid()
    assert operator.json("destroy", "prod")["destroyed"]
    assert not operator.folder.exists()
    assert not psutil.pid_exists(last)
    gone = operator.run("status", "prod")
    assert gone.returncode == 2
    assert "federation prod not found" in gone.stderr


def test_port_in_use_can_be_changed_and_destroy_keeps_other_files(operator: Operator, tmp_path: pathlib.Path) -> None:
    data = tmp_path / "data"
    data.mkdir()
    (data / "notes").write_text("mine")
    port, dns = free_ports(2)
    with socket.create_server(("127.0.0.1", 0)) as taken:
        flags = (f"--data-dir={data}", f"--secure-port={taken.getsockname()[1]}", f"--dns-port={dns}")
        failed = operator.run("init", "prod", "--dns-zone=fed.example.com", *flags)
        assert failed.returncode == 3
        assert "address already in use" in failed.stderr
        assert "--secure-port" in failed.stderr
        assert "apiserver" in operator.json("init", "prod", f"--secure-port={port}")["started"]
    assert (data / "store.db").exists()
    operator.json("destroy", "prod")
    assert [path.name for path in data.iterdir()] == ["notes"]


def test_init_fails_until_the_name_server_can_listen(operator: Operator) -> None:
    port, dns = free_ports(2)
    options = ("--dns-zone=fed.example.com", f"--secure-port={port}", f"--dns-port={dns}")
    with socket.socket(type=socket.SOCK_DGRAM) as taken:
        taken.bind(("127.0.0.1", dns))
        failed = operator.run("init", "prod", *options)
    assert (failed.returncode, "dns-server exited" in failed.stderr) == (1, True), failed.stdout + failed.stderr

    assert operator.json("init", "prod")["started"] == ["dns-server"]
    socket.create_connection(("127.0.0.1", dns)).close()


def test_transfer_key_is_generated_for_secondaries_and_kept_private(operator: Operator) -> None:
    port, dns_port, secondary = free_ports(3)
    ports = (f"--secure-port={port}", f"--dns-port={dns_port}")
    rejected = operator.run("init", "prod", "--dns-zone=fed.example.com", "--dns-secondary=ns2")
    assert (rejected.returncode, "ns2" in rejected.stderr) == (2, True)
    made = init(operator, *ports, f"--dns-secondary=ns2.fed.example.com=127.0.0.1:{secondary}")
    path = pathlib.Path(made["dnsTransferKeyFile"])
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    (key,) = read_key_file(path)
    text = base64.b64encode(key.secret).decode()
    for process in psutil.process_iter(["cmdline"]):
        assert text not in " ".join(process.info["cmdline"] or ())
    assert all(text not in log.read_text() for log in (operator.folder / "run").glob("*.log"))
    signed = dns.tsig.Key(key.name, key.secret, dns.tsig.HMAC_SHA256)

    def transfer() -> dns.zone.Zone:
        zone = dns.zone.Zone("fed.example.com")
        query, _ = dns.xfr.make_query(zone, keyring=signed, serial=None)
        dns.query.inbound_xfr("127.0.0.1", zone, query, port=dns_port, timeout=5)
        return zone

    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            zone = transfer()
            break
        except (OSError, dns.exception.DNSException):
            assert time.monotonic() < deadline
            time.sleep(0.2)
    assert {str(record) for record in zone.find_rdataset("@", "NS")} == {"ns1", "ns2"}
    assert operator.json("init", "prod")["started"] == []
    assert operator.json("init", "prod", "--dns-secondary=")["started"][-1] == "dns-server"
    with pytest.raises((OSError, dns.exception.DNSException)):
        transfer()
