"""
Compute the pending changes from the desired and observed state. Pure: no clock and no network.

The result of `make_plan` becomes the effects of the phases' actions. The phases use the same functions, so they do what
the plan lists.
"""

import dataclasses
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

from inventory.model import ClusterSpec, HostSpec, Role
from provisioner.execution.actions import Change
from provisioner.facts.host_facts import (
    BGP_UNIT,
    ETCD_UNIT,
    FEDERATION_LATE_UNITS,
    FRESH,
    INGRESS_UNITS,
    LOG_SHIPPER_UNIT,
    NODE_EXPORTER_UNIT,
    NODE_UNITS,
    PROMETHEUS_UNIT,
    RUNTIME_UNITS,
    SERVING_UNITS,
    HostFacts,
    units_of,
)
from provisioner.machines.base import MachineState
from provisioner.phase_titles import INSTALL_FILES

OPTIONAL_UNITS = (*INGRESS_UNITS, BGP_UNIT, NODE_EXPORTER_UNIT, LOG_SHIPPER_UNIT)
"""Node units that run only if the inventory enables them."""


class Phase(StrEnum):
    """The phases of `provision cluster`. The values appear in JSON output and in the ledger."""

    CREATE_MACHINES = "Create machines"
    ISSUE_CERTIFICATES = "Issue certificates"
    CHECK_HOSTS = "Check the hosts"
    PUSH_BUNDLE = "Push the bundle"
    CONFIGURE_HOSTS = INSTALL_FILES
    START_RUNTIME = "Start the container runtime"
    START_ETCD = "Start etcd"
    START_CONTROL_PLANE = "Start the control plane"
    JOIN_NODES = "Join nodes"
    START_NAME_SERVERS = "Start name servers"
    APPLY_ADDONS = "Apply add-ons"
    START_MONITORING = "Start monitoring"


class Services(NamedTuple):
    """Which units a phase starts, on the hosts where they belong."""

    roles: set[Role]
    """The phase is skipped if no host has one of these roles."""
    units: tuple[str, ...] = ()


SERVICES: Mapping[Phase, Services] = {
    Phase.START_RUNTIME: Services({Role.NODE}),  # a dry run lists its units under JOIN_NODES
    Phase.START_ETCD: Services({Role.ETCD}, (ETCD_UNIT,)),
    Phase.START_CONTROL_PLANE: Services({Role.CONTROL_PLANE, Role.FEDERATION}, SERVING_UNITS),
    Phase.JOIN_NODES: Services({Role.NODE}, (*RUNTIME_UNITS, *NODE_UNITS, *OPTIONAL_UNITS)),
    Phase.START_NAME_SERVERS: Services({Role.FEDERATION}, FEDERATION_LATE_UNITS),
    Phase.START_MONITORING: Services({Role.CONTROL_PLANE}, (PROMETHEUS_UNIT,)),
}


def hosts_of(phase: Phase, spec: ClusterSpec) -> list[HostSpec]:
    """Return the hosts on which the phase starts services."""
    return [host for host in spec.hosts if host.roles & SERVICES[phase].roles]


@dataclass(frozen=True, slots=True)
class FileChanges:
    """The result of Ansible's check mode for one host."""

    paths: tuple[str, ...]
    inputs: Mapping[str, str] = field(default_factory=dict)
    """Unit -> hash of its inputs, for units whose file changes. A process started with other inputs needs a restart."""
    diffs: Mapping[str, str] = field(default_factory=dict)
    """Path -> `Change.diff`."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Observed:
    """The state observed before any change."""

    release: str
    """Digest of the bundle that hosts should run."""
    machines: Mapping[str, MachineState] = field(default_factory=dict)
    facts: Mapping[str, HostFacts] = field(default_factory=dict)
    """Facts of the reachable hosts; other hosts count as fresh."""
    certificates: Sequence[str] = ()
    """A message for each certificate that is missing or due for renewal."""
    wanted_inputs: Mapping[str, str] = field(default_factory=dict)
    """Host name -> hash of all inputs of its files."""
    file_changes: Mapping[str, "FileChanges"] = field(default_factory=dict)
    """Host name -> the pending file changes, for hosts that were checked."""
    recorded: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    """Host name -> (hash of inputs, hash of files) after the last installation."""
    api: Sequence[str] = ()
    """A message for each API object that is missing or differs."""
    images: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """Host name -> a message for each image archive to import or to release."""

    def of(self, host: HostSpec) -> HostFacts:
        return self.facts.get(host.name, FRESH)


def make_plan(spec: ClusterSpec, observed: Observed) -> tuple[Change, ...]:
    """Return all changes; empty if the cluster is up to date."""
    changes: list[Change] = []
    for host in spec.hosts:
        state = observed.machines.get(host.name, MachineState.RUNNING)
        if state is not MachineState.RUNNING:
            verb = "create" if state is MachineState.ABSENT else "start"
            changes.append(Change(Phase.CREATE_MACHINES, f"{verb} the machine", host.name))
    changes += [Change(Phase.ISSUE_CERTIFICATES, text) for text in observed.certificates]
    changes += [
        Change(Phase.PUSH_BUNDLE, f"unpack release {observed.release}", host.name)
        for host in needing_release(spec, observed)
    ]
    for host in needing_files(spec, observed):
        known = observed.file_changes.get(host.name)
        if known is None:
            changes.append(Change(Phase.CONFIGURE_HOSTS, "install the roles' files", host.name))
        elif known.paths:
            changes += [
                Change(Phase.CONFIGURE_HOSTS, f"change {path}", host.name, known.diffs.get(path, ""))
                for path in known.paths
            ]
        else:
            what = "compare the roles' files; none differs"
            changes.append(Change(Phase.CONFIGURE_HOSTS, what, host.name, is_routine=True))
    changes += [Change(Phase.START_RUNTIME, text, name) for name, texts in observed.images.items() for text in texts]
    for phase in SERVICES:
        for host in hosts_of(phase, spec):
            changes += [Change(phase, text, host.name) for text in _unit_changes(phase, host, observed)]
    for phase, hosts, optional in (
        (Phase.JOIN_NODES, spec.with_role(Role.NODE), OPTIONAL_UNITS),
        (Phase.START_NAME_SERVERS, spec.with_role(Role.FEDERATION), FEDERATION_LATE_UNITS),
        (Phase.START_MONITORING, spec.hosts, (PROMETHEUS_UNIT,)),
    ):
        for host in hosts:
            unwanted = units_to_stop(host, observed.of(host), optional)
            changes += [Change(phase, f"stop {unit}", host.name) for unit in unwanted]
    return (*changes, *(Change(Phase.APPLY_ADDONS, text) for text in observed.api))


def needing_release(spec: ClusterSpec, observed: Observed) -> list[HostSpec]:
    return [host for host in spec.hosts if observed.release not in observed.of(host).releases]


def needing_files(spec: ClusterSpec, observed: Observed) -> list[HostSpec]:
    """Return the hosts whose files were generated from other inputs or have been modified since."""
    return [
        host
        for host in spec.hosts
        if not observed.of(host).files_hash
        or observed.recorded.get(host.name) != (observed.wanted_inputs.get(host.name, ""), observed.of(host).files_hash)
    ]


def units_to_start(host: HostSpec, facts: HostFacts, units: Sequence[str]) -> list[str]:
    """Return the units that belong on the host and are not running."""
    return [unit for unit in units if unit in units_of(host) and not facts.unit(unit).active]


def units_to_restart(host: HostSpec, facts: HostFacts, units: Sequence[str]) -> list[str]:
    """
    Return the units whose process has outdated inputs or reports an error.

    That includes a process that is still starting, such as an API server that waits for etcd. A start would keep it.
    """
    own = {unit: facts.unit(unit) for unit in units if unit in units_of(host)}
    return [unit for unit, known in own.items() if known.stale or (known.active and known.error)]


def units_to_stop(host: HostSpec, facts: HostFacts, units: Sequence[str]) -> list[str]:
    """Return the running units that no longer belong on the host."""
    return [unit for unit in units if unit not in units_of(host) and facts.unit(unit).active]


def _unit_changes(phase: Phase, host: HostSpec, observed: Observed) -> list[str]:
    units, facts = SERVICES[phase].units, observed.of(host)
    if expected := observed.file_changes.get(host.name):
        facts = _with_inputs(facts, expected.inputs)
    elif facts.release and facts.release != observed.release:
        # The release is an input of every unit, so a new release makes all running units stale.
        known = {name: dataclasses.replace(unit, stale=unit.active) for name, unit in facts.units.items()}
        facts = dataclasses.replace(facts, units=known)
    return [f"start {unit}" for unit in units_to_start(host, facts, units)] + [
        f"restart {unit}" for unit in units_to_restart(host, facts, units)
    ]


def _with_inputs(facts: HostFacts, inputs: Mapping[str, str]) -> HostFacts:
    units = {
        name: dataclasses.replace(unit, stale=bool(unit.inputs) and unit.inputs != inputs[name])
        if name in inputs
        else unit
        for name, unit in facts.units.items()
    }
    return dataclasses.replace(facts, units=units)
