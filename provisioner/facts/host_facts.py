"""
The facts of a host, collected with one command that returns JSON.

Only `read_facts` does I/O. A host that does not exist yet has the facts `FRESH`.
"""

import inspect
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields
from typing import Any

from cluster.clock import unix_time
from cluster.process.systemd import failure_reason
from cluster.stored_formats import HOST_FILES, migrate_to_current
from inventory.model import HostSpec, Role
from inventory.settings.export import bind_mounts
from provisioner.bundle.versions import ReleaseVersions, versions_in
from provisioner.errors import HostUnfitError
from provisioner.facts import collect_facts
from provisioner.state_files import known_format
from provisioner.transports.base import Transport

FACTS_SCRIPT = inspect.getsource(collect_facts).encode()

CONTROL_PLANE_UNITS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
RUNTIME_UNITS = ("containerd", "hanse-images")
NODE_UNITS = ("kubelet", "kube-proxy", "cluster-dns")
LEASE_GUARD_UNIT = "lease-guard"
"""The kubelet's unit starts it, and it exits by itself when its release or its unit changes."""
INGRESS_UNITS = ("cluster-ingress", "ingress-haproxy")
NODE_EXPORTER_UNIT = "hanse-node-exporter"
PROMETHEUS_UNIT = "hanse-prometheus"
MONITORING_UNITS = (PROMETHEUS_UNIT, NODE_EXPORTER_UNIT)
"""Prefixed, because a host may already have Debian's units of the same programs."""
LOG_SHIPPER_UNIT = "log-shipper"
BGP_UNIT = "hanse-bird"
ETCD_UNIT = "etcd"
FEDERATION_UNITS = ("federation-apiserver", "federation-controller-manager")
SERVING_UNITS = (*CONTROL_PLANE_UNITS, *FEDERATION_UNITS)
"""The control plane units. A host has either a cluster's or a federation's."""
NAME_SERVER_UNIT = "federation-dns"
API_ADDRESS_UNIT = "api-address"
FEDERATION_LATE_UNITS = (NAME_SERVER_UNIT, API_ADDRESS_UNIT)
"""Started last, because the provisioner must first create the objects that authorize them."""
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
    """Return the units that the host should run, in start order."""
    node_units = [unit for unit in NODE_UNITS if unit != "kube-proxy" or host.runs_kube_proxy]
    return (
        *((ETCD_UNIT,) if host.has(Role.ETCD) else ()),
        *(CONTROL_PLANE_UNITS if host.has(Role.CONTROL_PLANE) else ()),
        *(FEDERATION_UNITS if host.has(Role.FEDERATION) else ()),
        *((NAME_SERVER_UNIT,) if host.has(Role.NAME_SERVER) else ()),
        *((API_ADDRESS_UNIT,) if host.has(Role.API_ADDRESS) else ()),
        *((*RUNTIME_UNITS, *node_units) if host.has(Role.NODE) else ()),
        *(INGRESS_UNITS if host.has(Role.INGRESS) else ()),
        *((BGP_UNIT,) if host.tells_routes else ()),
        *((NODE_EXPORTER_UNIT,) if host.measured else ()),
        *((PROMETHEUS_UNIT,) if host.monitors else ()),
        *((LOG_SHIPPER_UNIT,) if host.ships_logs else ()),
    )


@dataclass(frozen=True, slots=True)
class UnitFacts:
    """The state of one systemd unit."""

    active: bool = False
    failed: bool = False
    changing: bool = False
    """The unit is starting, stopping, or waiting for systemd to restart it."""
    stale: bool = False
    """The unit is running, but its inputs have changed since it started."""
    inputs: str = ""
    """Hash of the inputs that the running process was started with."""
    started: int = 0
    """Start time in microseconds on the host's monotonic clock."""
    ended: str = ""
    """When the unit stopped, in RFC 3339; empty if it is running or has not run since boot."""
    error: str = ""
    """The error that a running service reports in its systemd status."""

    @property
    def stopped(self) -> bool:
        """Whether the unit neither runs nor is about to. A unit that is not active may be waiting for another one."""
        return not (self.active or self.changing)


@dataclass(frozen=True, kw_only=True, slots=True)
class HostFacts:
    """A snapshot of one host's state."""

    os_id: str = ""
    os_version: str = ""
    os_name: str = ""
    architecture: str = ""
    python_path: str = "/usr/bin/python3"
    """The Python that gathered the facts. It belongs to a runtime if the host has none of its own."""
    cgroup_version: int = 0
    cgroup_driver: str = ""
    """The driver that the node was installed with; empty if the host is not a node yet."""
    resolv_conf: str = "/etc/resolv.conf"
    """The file that lists name servers that Pods can reach."""
    network_manager: bool = False
    """NetworkManager is installed."""
    apparmor: bool = False
    """AppArmor is enabled, and its profiles include the files in abstractions/base.d."""
    own_kernel: bool = False
    """The host is known not to be a container, so its kernel parameters affect no other machine."""
    systemd: bool = False
    memory: int = 0
    """Total memory in bytes."""
    free: Mapping[str, int] = field(default_factory=dict)
    """Free bytes, by directory."""
    clock_skew: float = 0.0
    """Seconds that the host's clock is ahead of this machine's. A lower bound, because the latency is unknown."""
    listening: Mapping[int, str] = field(default_factory=dict)
    """The listening program, by TCP port."""
    listening_units: Mapping[int, str] = field(default_factory=dict)
    """The systemd service of the listening program, by TCP port; empty if it is not part of a service."""
    addresses: Mapping[str, str] = field(default_factory=dict)
    """The interface, by IP address."""
    mtu: Mapping[str, int] = field(default_factory=dict)
    """The MTU, by interface."""
    swap: bool = False
    missing_programs: tuple[str, ...] = ()
    release: str = ""
    """The release that /opt/hanse/current points to."""
    etcd_release: str = ""
    """The release that the etcd member runs. It differs from `release` until an upgrade reaches etcd."""
    provider_id: str = ""
    """The one in the kubelet's unit. Commands that do not call the provider keep it."""
    releases: Mapping[str, ReleaseVersions] = field(default_factory=dict)
    """The component versions of each unpacked release, by digest."""
    declared_templates: Mapping[str, str] = field(default_factory=dict)
    """The checksum of the templates of each unpacked release, by digest; empty if it has none."""
    files_hash: str = ""
    """Hash of all files that the roles installed; empty if there are none."""
    certificates: Mapping[str, str] = field(default_factory=dict)
    """The PEM of each certificate that has a key, by path; empty if the key does not match."""
    sent_certificates: Mapping[str, str] = field(default_factory=dict)
    """The SHA-256 of each certificate as it was last installed, by path. The host may have renewed it since."""
    preloaded_images: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The names of the images of each imported archive, by its SHA-256."""
    units: Mapping[str, UnitFacts] = field(default_factory=dict)
    stopped_helpers: Sequence[str] = ()
    """The guards and timers that do not run, although their service does."""

    def unit(self, name: str) -> UnitFacts:
        return self.units.get(name, UnitFacts())


FRESH = HostFacts()
"""The facts of a machine that has not been created yet."""


async def read_facts(transport: Transport, host: HostSpec) -> HostFacts:
    """Collect the facts of one host. Raises HostUnreachableError, or HostUnfitError if the script fails."""
    request = json.dumps({"units": ALL_UNITS, "data_directories": bind_mounts(host)})
    before = unix_time()
    result = await transport.run(["python3", "-I", "-", request], stdin=FACTS_SCRIPT)
    after = unix_time()
    next_step = "Correct the error on the host, then run again."
    result.checked("cannot collect the host's facts", next_step, host.name, HostUnfitError)
    data = json.loads(result.stdout)
    _reject_newer_format(data, host.name)
    return parse_facts(data, before, after)


def _reject_newer_format(data: Mapping[str, Any], host: str) -> None:
    """Raise NewerVersionError if a newer Hanse installed the host in a format that this version would misread."""
    release, _ = data["releases"].get(data["release"], ({}, {}))
    with known_format(host):
        migrate_to_current(HOST_FILES, {"format": data["records_format"], "hanse": release.get("version")}, "its files")


def parse_facts(data: Mapping[str, Any], before: float, after: float) -> HostFacts:
    """Parse the output of `collect_facts`, which ran between the local times `before` and `after`."""
    units = {
        name: UnitFacts(
            active=unit["active"] == "active",
            failed=unit["active"] == "failed",
            changing=unit["active"] in ("activating", "deactivating"),
            stale=bool(unit["running_inputs"]) and unit["running_inputs"] != unit["wanted_inputs"],
            inputs=unit["running_inputs"],
            started=int(unit["started"] or 0),
            ended=unit.get("ended", ""),
            error=failure_reason(unit.get("status", "")),
        )
        for name, unit in data["units"].items()
    }
    converted = {
        "os_id": data["os"].get("ID", ""),
        "os_version": data["os"].get("VERSION_ID", ""),
        "os_name": data["os"].get("PRETTY_NAME", ""),
        "python_path": data.get("python_path") or FRESH.python_path,
        "clock_skew": min(0.0, data["time"] - before) + max(0.0, data["time"] - after),
        "listening": {int(port): program for port, (program, _) in data["listening"].items()},
        "listening_units": {int(port): unit for port, (_, unit) in data["listening"].items()},
        "missing_programs": tuple(data["missing_programs"]),
        "etcd_release": data["etcd_release"] or data["release"],
        "releases": {digest: versions_in(*metadata) for digest, metadata in data["releases"].items()},
        "declared_templates": {digest: own.get("templates", "") for digest, (own, _) in data["releases"].items()},
        "units": units,
    }
    reported = {fact.name: data[fact.name] for fact in fields(HostFacts) if fact.name in data}
    return HostFacts(**reported | converted)
