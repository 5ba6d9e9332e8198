"""Measure the delay between etcd's members, and choose timeouts that suit it."""

import json
import math
from collections.abc import Mapping

from inventory.model import EtcdSettings, HostSpec, Role
from provisioner.actions.inventory_file import values_of
from provisioner.execution.fan_out import for_each
from provisioner.operations.etcd import run_checked
from provisioner.phases.connect import connect_hosts
from provisioner.run import Run
from provisioner.state import ClusterRecord

_MAX_HEARTBEAT = 1000  # milliseconds
_ROUND_TRIPS = """
import json, socket, sys, time
def handshake_seconds(address, port):
    start = time.monotonic()
    try:
        socket.create_connection((address, port), timeout=1).close()
    except OSError:
        return None
    return time.monotonic() - start
samples = [[handshake_seconds(*peer) for _ in range(3)] for peer in json.loads(sys.argv[1])]
print(max(min(filter(None, of_peer), default=0) for of_peer in samples))
"""
"""Prints the longest round trip. It times TCP handshakes, because routers often drop pings."""


def suitable_timeouts(current: EtcdSettings, round_trip: float) -> dict[str, int]:
    """
    Return the timeouts for a round trip of that many seconds, or nothing if the current ones suffice. Pure.

    The heartbeat is two round trips, as the preflight check expects. etcd's tuning guide asks for an election timeout
    of at least ten.
    """
    heartbeat = min(_MAX_HEARTBEAT, 100 * math.ceil(round(20 * round_trip, 6)))
    if heartbeat <= current.heartbeat_interval:
        return {}
    return {"heartbeat_interval": heartbeat, "election_timeout": max(current.election_timeout, 10 * heartbeat)}


async def timeouts_for_delay(run: Run, record: ClusterRecord) -> Mapping[str, int]:
    """Return the keys of `etcd` to change. Timeouts in the inventory are the operator's. Raises ProvisionError."""
    members, stated = run.spec.with_role(Role.ETCD), values_of(record.inventory).get("etcd") or {}
    if len(members) < 2 or run.spec.provider.is_local or stated.keys() & {"heartbeat_interval", "election_timeout"}:
        return {}
    await connect_hosts(run, members, booting=False)

    async def measure(host: HostSpec) -> float:
        peers = [(peer.advertised_address, peer.public_ports.etcd_peer) for peer in members if peer is not host]
        argv = ["python3", "-I", "-c", _ROUND_TRIPS, json.dumps(peers)]
        return float(await run_checked(run.transport(host), argv, "measure the delay to the other members"))

    round_trip = max((await for_each(members, measure)).values())
    if timeouts := suitable_timeouts(run.spec.etcd, round_trip):
        heartbeat = timeouts["heartbeat_interval"]
        run.progress.line(f"a round trip takes {round_trip * 1000:.0f} ms, so etcd's heartbeat becomes {heartbeat} ms")
    return timeouts
