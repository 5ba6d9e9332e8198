"""
Choose a subnet for local machines that no route, cluster or concurrent run uses.

Once its bridge exists, a subnet is visible as a route. Until then it is reserved by the run that chose it, and after a
reboot by the cluster's record.
"""

import contextlib
import ipaddress
import json
import os
import re
import shutil
from collections.abc import Iterable, Iterator
from pathlib import Path

import psutil

from provisioner.errors import ProvisionError
from provisioner.file_lock import file_lock
from provisioner.machines.programs import run_program

POOL = ipaddress.IPv4Network("10.89.0.0/16")
"""The pool from which each cluster gets a /24."""
CHOSEN = Path("/run/hanse-subnets.json")
"""Reservations: subnet -> the PID and start time of the process that chose it."""


def choose_subnet(avoid: Iterable[str], chosen: Path = CHOSEN, pool: ipaddress.IPv4Network = POOL) -> str:
    """
    Reserve the first /24 of the pool that overlaps no local route or NAT, no subnet in `avoid` and no reservation.

    The reservation lasts until this process exits. Raises ProvisionError if no subnet is free.
    """
    with _reservations(chosen) as others:
        taken = [ipaddress.ip_network(text) for text in (*avoid, *_routed(), *_masqueraded(), *others)]
        for subnet in pool.subnets(new_prefix=24):
            if not any(subnet.version == other.version and subnet.overlaps(other) for other in taken):
                others[str(subnet)] = (os.getpid(), psutil.Process().create_time())
                return str(subnet)
    raise ProvisionError(
        "no subnet is left for local machines",
        why=f"every /24 of {pool} overlaps a route of this machine or belongs to a cluster",
        next_step="Destroy a local cluster that is no longer needed (`provision destroy NAME`).",
    )


def require_unused(subnet: ipaddress.IPv4Network | ipaddress.IPv6Network) -> None:
    """
    Raise ProvisionError if a previously chosen subnet is now in use, e.g. by a cluster created while this one was down.

    The two clusters would otherwise NAT each other's packets.
    """
    for text in _routed():
        other = ipaddress.ip_network(text)
        if subnet.version == other.version and other.overlaps(subnet) and other.prefixlen >= subnet.prefixlen:
            raise ProvisionError(
                f"the subnet {subnet} of this cluster's machines is in use",
                why=f"this machine has a route to {other}, and the cluster's own bridge does not exist",
                next_step=f"`ip route show {other}` shows what uses it. Remove that, or destroy this cluster: "
                f"`provision destroy NAME` keeps its snapshots.",
            )


@contextlib.contextmanager
def _reservations(path: Path) -> Iterator[dict[str, tuple[int, float]]]:
    """Lock the file and yield the reservations of running processes. Additions are written back."""
    if not os.access(path.parent, os.W_OK):
        yield {}  # a user without write access cannot create machines and is only planning
        return
    with file_lock(path, "the list of reserved subnets") as file:
        file.seek(0)
        try:
            reported = json.loads(file.read() or "{}")
            known = {str(subnet): (int(pid), float(began)) for subnet, (pid, began) in reported.items()}
        except (ValueError, TypeError, AttributeError):
            known = {}  # truncated by a crash, so its processes have exited
        alive = {subnet: process for subnet, process in known.items() if _is_running(*process)}
        yield alive
        file.truncate(0)
        file.write(json.dumps(alive))


def _is_running(pid: int, began: float) -> bool:
    try:
        return abs(psutil.Process(pid).create_time() - began) < 1
    except psutil.NoSuchProcess:
        return False


def _masqueraded() -> list[str]:
    """Return the subnets in the tables of local clusters. A table that has outlived its bridge would translate all."""
    rules = run_program(["nft", "list", "ruleset", "ip"], may_fail=True).stdout if shutil.which("nft") else ""
    return re.findall(r'ip saddr (\S+) oifname != "hanse-', rules)


def _routed() -> list[str]:
    routes = json.loads(run_program(["ip", "-json", "-4", "route", "show", "table", "all"]).stdout or "[]")
    networks = []
    for route in routes:
        destination = route.get("dst", "default")
        if destination != "default":
            networks.append(str(ipaddress.ip_network(destination, strict=False)))
    return networks
