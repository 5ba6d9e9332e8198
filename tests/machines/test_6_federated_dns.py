"""DNS follows the path that clients use, and a parent zone delegates to the federation's hosts."""

import asyncio
import contextlib
import json
import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import dns.message
import dns.query

from federation.dns.probes.reports import PROBER, failures_in
from federation.trial import NODE_PORT, Trial
from tests.integration.federation.name_servers import key_file, name_server, resolver, until_resolves
from tests.machines.federated import (
    Answers,
    addresses,
    describe_after_failure as describe_after_failure,
    federate,
    servers,
)
from tests.waiting import eventually

POLICY = {
    "apiVersion": "federation.hanse.io/v1beta1",
    "kind": "DNSPolicy",
    "metadata": {"name": "probed"},
    "spec": {"serviceNames": ["web"], "healthCheck": {"protocol": "HTTP"}, "failbackSeconds": 0},
}


@contextlib.contextmanager
def port_blocked(nodes: list[str]) -> Iterator[None]:
    """Drop the packets to the application's port on these test machines, and no others."""
    table = f"hanse_test_port_{os.getpid()}"
    rule = f"ip daddr {{ {', '.join(nodes)} }} tcp dport {NODE_PORT} drop"
    chain = f"chain forward {{ type filter hook forward priority -300; {rule}; }}"
    subprocess.run(["nft", "-f", "-"], input=f"table inet {table} {{\n{chain}\n}}\n", text=True, check=True)
    try:
        yield
    finally:
        subprocess.run(["nft", "delete", "table", "inet", table], check=True)


def reports(trial: Trial) -> list[dict[str, str]]:
    leases = json.loads(trial.kubectl("get", "leases", "-n", "federation-system", "-l", PROBER, "-o", "json"))
    return [failures_in(lease) for lease in leases["items"]]


async def test_member_whose_application_port_is_blocked_leaves_dns(trial: Trial, tmp_path: Path) -> None:
    east, west, server = addresses(trial, "east"), addresses(trial, "west"), servers(trial)[0]
    answers = Answers(trial, server)
    trial.kubectl("apply", "-f", "-", stdin=json.dumps(POLICY))
    try:
        async with resolver(tmp_path, 53, server) as port:
            eventually(lambda: reports(trial) == [{}] * trial.hosts, "every host probes")
            await until_resolves(port, trial.service_name, sorted(east + west))
            with port_blocked(east):
                started = time.monotonic()
                cached = asyncio.create_task(until_resolves(port, trial.service_name, sorted(west)))
                await asyncio.to_thread(eventually, lambda: answers.now() == {"west"}, "east leaves DNS")
                removed = time.monotonic() - started
                await cached
                print(f"removed after {removed:.1f} s, and behind a resolver after {time.monotonic() - started:.1f} s")
                failure = f"{east[0]} (east) fails its probe on port {NODE_PORT} (timed out)"
                eventually(lambda: failure in federate(trial, "dns", "status"), "the status gives the reason")
        eventually(lambda: answers.now() == {"east", "west"}, "east returns")
    finally:
        trial.kubectl("delete", "dnspolicy", "probed")


async def test_parent_zone_delegates_to_the_hosts(trial: Trial, tmp_path: Path) -> None:
    async with name_server("bind", tmp_path) as port:
        key = key_file(tmp_path / "key", "fed-a")
        command = (
            "dns",
            "delegate",
            "--dns-provider=rfc2136",
            f"--dns-server=127.0.0.1:{port}",
            f"--dns-key-file={key}",
        )
        assert "The zone example.com was updated." in federate(trial, *command)
        referral = dns.query.tcp(dns.message.make_query(trial.service_name, "A"), "127.0.0.1", 20, port)
        assert {str(record) for rrset in referral.additional for record in rrset} == set(servers(trial))
        assert json.loads(federate(trial, *command, "--json"))["changes"] == []
