"""
What a host is like, asked with one command that answers in JSON.

`read_facts` is the only I/O; `parse_facts` is pure. A host that does not exist yet has the facts of `FRESH`.
"""

import json
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from cluster.process.systemd import failure_reason
from cluster.stored_formats import HOST_FILES, migrate_to_current
from inventory.model import HostSpec, Role
from provisioner.bundle.versions import ReleaseVersions, versions_in
from provisioner.errors import HostUnfitError
from provisioner.facts import facts_script
from provisioner.state_files import known_format
from provisioner.transports.base import Transport

CONTROL_PLANE_UNITS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
RUNTIME_UNITS = ("containerd", "hanse-images")
NODE_UNITS = ("kubelet", "kube-proxy", "cluster-dns")
INGRESS_UNITS = ("cluster-ingress", "ingress-haproxy")
NODE_EXPORTER_UNIT = "hanse-node-exporter"
PROMETHEUS_UNIT = "hanse-prometheus"
MONITORING_UNITS = (PROMETHEUS_UNIT, NODE_EXPORTER_UNIT)
"""Called otherwise than Debian's own, which a host may have already."""
LOG_SHIPPER_UNIT = "log-shipper"
BGP_UNIT = "hanse-bird"
ETCD_UNIT = "etcd"
FEDERATION_UNITS = ("federation-apiserver", "federation-controller-manager")
SERVING_UNITS = (*CONTROL_PLANE_UNITS, *FEDERATION_UNITS)
"""Whatever serves an API; a host has those of a cluster or those of a federation."""
NAME_SERVER_UNIT = "federation-dns"
API_ADDRESS_UNIT = "api-address"
FEDERATION_LATE_UNITS = (NAME_SERVER_UNIT, API_ADDRESS_UNIT)
"""They are let into the API by objects that the provisioner makes there first."""
ALL_UNITS = (
    ETCD_UNIT,
    *CONTROL_PLANE_UNITS,
    *RUNTIME_UNITS,
    *NODE_UNITS,
    *INGRESS_UNITS,
    *MONITORING_UNITS,
    LOG_SHIPPER_UNIT,
    BGP_UNIT,
    *FEDERATION_UNITS,
    *FEDERATION_LATE_UNITS,
)


def units_of(host: HostSpec) -> tuple[str, ...]:
    """Every unit that belongs on the host, in the order of starting."""
    return (
        *((ETCD_UNIT,) if host.has(Role.ETCD) else ()),
        *(CONTROL_PLANE_UNITS if host.has(Role.CONTROL_PLANE) else ()),
        *(FEDERATION_UNITS if host.has(Role.FEDERATION) else ()),
        *((NAME_SERVER_UNIT,) if host.has(Role.NAME_SERVER) else ()),
        *((API_ADDRESS_UNIT,) if host.has(Role.API_ADDRESS) else ()),
        *((*RUNTIME_UNITS, *NODE_UNITS) if host.has(Role.NODE) else ()),
        *(INGRESS_UNITS if host.has(Role.INGRESS) else ()),
        *((BGP_UNIT,) if host.tells_routes else ()),
        *((NODE_EXPORTER_UNIT,) if host.measured else ()),
        *((PROMETHEUS_UNIT,) if host.monitors else ()),
        *((LOG_SHIPPER_UNIT,) if host.ships_logs else ()),
    )


@dataclass(frozen=True, slots=True)
class UnitFacts:
    """One systemd unit."""

    active: bool = False
    failed: bool = False
    stale: bool = False
    """It runs, but from inputs that have changed since its start."""
    inputs: str = ""
    """Hash of what the running process was started from."""
    started: int = 0
    """Microseconds on the host's monotonic clock."""
    ended: str = ""
    """RFC 3339 by the host's clock: when it ran last, if it does not and has since the boot."""
    fault: str = ""
    """Why it cannot do its work although it runs, in its own words."""


@dataclass(frozen=True, kw_only=True, slots=True)
class HostFacts:
    """One host at one moment."""

    os_id: str = ""
    os_name: str = ""
    architecture: str = ""
    python: tuple[int, int] = (0, 0)
    glibc: tuple[int, int] = (0, 0)
    cgroup_version: int = 0
    systemd: bool = False
    memory: int = 0
    """Bytes in all."""
    free: Mapping[str, int] = field(default_factory=dict)
    """Directory -> bytes free on its filesystem."""
    clock_skew: float = 0.0
    """Seconds the host's clock is ahead of ours, at the least: how long its answer was under way nobody knows."""
    listening: Mapping[int, str] = field(default_factory=dict)
    """TCP port -> the program that listens."""
    listening_units: Mapping[int, str] = field(default_factory=dict)
    """TCP port -> the systemd service of that program; empty when it is none's."""
    addresses: Mapping[str, str] = field(default_factory=dict)
    """Address -> interface."""
    mtu: Mapping[str, int] = field(default_factory=dict)
    """Interface -> bytes of its largest packet."""
    swap: bool = False
    missing_programs: tuple[str, ...] = ()
    release: str = ""
    """What /opt/hanse/current points to."""
    etcd_release: str = ""
    """Release that its member of etcd runs from: another one while an upgrade has not come to etcd yet."""
    releases: Mapping[str, ReleaseVersions] = field(default_factory=dict)
    """Digest -> what it carries, of what is unpacked."""
    laid_down: str = ""
    """Hash over every file that the roles' records name; empty when there is none."""
    certificates: Mapping[str, str] = field(default_factory=dict)
    """Path -> PEM of each certificate there that has a key; empty where the two do not fit."""
    units: Mapping[str, UnitFacts] = field(default_factory=dict)

    def unit(self, name: str) -> UnitFacts:
        return self.units.get(name, UnitFacts())


FRESH = HostFacts()
"""A machine that is still to be made."""


async def read_facts(transport: Transport, host: HostSpec) -> HostFacts:
    """Ask one host. Raises HostUnreachableError, HostUnfitError when it answers nonsense."""
    question = json.dumps({"units": ALL_UNITS})
    before = time.time()
    result = await transport.run(["python3", "-I", "-", question], stdin=facts_script.SOURCE)
    after = time.time()
    if result.exit_code != 0:
        raise HostUnfitError(
            "facts cannot be read",
            why=result.stderr.strip()[-300:] or f"exit code {result.exit_code}",
            next_step="Check Python on the host (`python3 --version`), then run again.",
            host=host.name,
        )
    told = json.loads(result.stdout)
    _refuse_newer(told, host.name)
    return parse_facts(told, before, after)


def _refuse_newer(told: Mapping[str, Any], host: str) -> None:
    """Raises NewerVersionError for a host that a newer Hanse laid down in a way that this one would misread."""
    release, _ = told["releases"].get(told["release"], ({}, {}))
    with known_format(host):
        migrate_to_current(HOST_FILES, {"format": told["records_format"], "hanse": release.get("version")}, "its files")


def parse_facts(told: Mapping[str, Any], before: float, after: float) -> HostFacts:
    """`told` was said between these two moments of our clock."""
    units = {
        name: UnitFacts(
            active=unit["active"] == "active",
            failed=unit["active"] == "failed",
            stale=bool(unit["running_inputs"]) and unit["running_inputs"] != unit["wanted_inputs"],
            inputs=unit["running_inputs"],
            started=int(unit["started"] or 0),
            ended=unit.get("ended", ""),
            fault=failure_reason(unit.get("status", "")),
        )
        for name, unit in told["units"].items()
    }
    return HostFacts(
        os_id=told["os"].get("ID", ""),
        os_name=told["os"].get("PRETTY_NAME", ""),
        architecture=told["architecture"],
        python=(told["python"][0], told["python"][1]),
        glibc=(told["glibc"][0], told["glibc"][1]),
        cgroup_version=told["cgroup_version"],
        systemd=told["systemd"],
        memory=told["memory"],
        free=told["free"],
        clock_skew=min(0.0, told["time"] - before) + max(0.0, told["time"] - after),
        listening={int(port): program for port, (program, _) in told["listening"].items()},
        listening_units={int(port): unit for port, (_, unit) in told["listening"].items()},
        addresses=told["addresses"],
        mtu=told["mtu"],
        swap=told["swap"],
        missing_programs=tuple(told["missing_programs"]),
        release=told["release"],
        etcd_release=told["etcd_release"] or told["release"],
        releases={digest: versions_in(release, packages) for digest, (release, packages) in told["releases"].items()},
        laid_down=told["laid_down"],
        certificates=told["certificates"],
        units=units,
    )
