"""Two controller managers share one external zone: only the leader writes, and former leaders are fenced."""

import asyncio
from pathlib import Path

import dns.exception
import dns.message
import dns.query
import pytest

from cluster.testing import control_plane
from federation.dns.ownership import EPOCH_SIZE, owner_name, read_owner
from tests.integration.federation.agents import LEASE, LEASES, federation_with_managers
from tests.integration.federation.name_servers import ZONE, key_file, missing, name_server
from tests.integration.federation.processes import Endpoint
from tests.integration.federation.published_services import World, balance, serve, template
from tests.kubectl import needs_kubectl
from tests.waiting import TIMEOUT, eventually

LEADING = ("--leader-elect-lease-duration=20s", "--leader-elect-renew-deadline=15s", "--leader-elect-retry-period=1s")
"""Long enough to keep the lease on a busy machine. A leader that loses it exits, and nothing restarts it here."""
NAME = f"web.shop.world.svc.{ZONE}"


def generation(port: int) -> int:
    """Return the generation in the name's owner record."""
    reply = dns.query.udp(dns.message.make_query(owner_name(NAME), "TXT"), "127.0.0.1", TIMEOUT, port)
    [text] = [record.to_text().strip('"') for rrset in reply.answer for record in rrset]
    owner = read_owner(text)
    assert owner is not None, text
    return owner.generation


@needs_kubectl
@pytest.mark.skipif(bool(missing("bind")), reason=missing("bind") or "installed")
async def test_next_leader_continues_with_a_higher_generation(tmp_path: Path) -> None:
    (tmp_path / "server").mkdir()
    async with name_server("bind", tmp_path / "server") as port:
        await asyncio.to_thread(_check_leader_change, port, tmp_path)


def _check_leader_change(port: int, tmp_path: Path) -> None:
    flags = (
        "--leader-elect=true",
        *LEADING,
        f"--dns-zone={ZONE}",
        "--dns-provider=rfc2136",
        f"--dns-server=127.0.0.1:{port}",
        f"--dns-key-file={key_file(tmp_path / 'key', 'fed-a')}",
    )
    with (
        federation_with_managers(tmp_path, 2, *flags) as (made, managers),
        control_plane(controllers="", scheduler=False) as plane,
    ):
        host = Endpoint(tmp_path, made.url, made.kubeconfig)
        made.federate("join", "one", f"--kubeconfig={plane.kubeconfig}")
        eventually(lambda: made.cluster("one").get("phase") == "Ready", "the member is ready")
        world = World(host, port, {"one": Endpoint(tmp_path, plane.url, plane.kubeconfig)})
        template(world, "web", "LoadBalancer")
        balance(world, "one", "web", "192.0.2.1")
        serve(world, "one", "web")
        world.answers(["192.0.2.1"], NAME)
        before = generation(port)
        lease = made.call(lambda it: it.get(LEASES, LEASE, namespace="federation-system"))
        leading = f"is held by {lease['spec']['holderIdentity']}"
        [leader] = [manager for manager, log in managers if leading in log.read_text()]
        leader.kill()
        leader.wait()
        soon = {"spec": {"leaseDurationSeconds": 1}}  # a dead leader cannot renew, so the lease expires quickly
        made.call(lambda it: it.patch(LEASES, LEASE, soon, namespace="federation-system"))
        balance(world, "one", "web", "192.0.2.2")
        world.answers(["192.0.2.2"], NAME, seconds=60)
        assert generation(port) // EPOCH_SIZE > before // EPOCH_SIZE
