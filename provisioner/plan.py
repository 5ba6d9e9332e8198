"""
What is left to do, worked out from what is wished and what was found. Pure: no clock, no network.

`make_plan` is what `--dry-run` prints. The phases ask the same functions below, so what they do is what it says.
"""

import dataclasses
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

from inventory.model import ClusterSpec, HostSpec, Role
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

OPTIONAL_UNITS = (*INGRESS_UNITS, BGP_UNIT, NODE_EXPORTER_UNIT, LOG_SHIPPER_UNIT)
"""Of nodes, where the description wants them."""


class Phase(StrEnum):
    """The phases of `provision cluster`, by the titles that operators see."""

    CREATE_MACHINES = "Create machines"
    ISSUE_CERTIFICATES = "Issue certificates"
    CHECK_HOSTS = "Check the hosts"
    PUSH_BUNDLE = "Push the bundle"
    CONFIGURE_HOSTS = "Lay down files"
    START_RUNTIME = "Start the container runtime"
    START_ETCD = "Start etcd"
    START_CONTROL_PLANE = "Start the control plane"
    JOIN_NODES = "Join nodes"
    START_NAME_SERVERS = "Start name servers"
    APPLY_ADDONS = "Apply add-ons"
    START_MONITORING = "Start monitoring"


class PhaseRow(NamedTuple):
    """When a phase comes, and, where it starts services, which and on which hosts."""

    after: tuple[Phase, ...] = ()
    """It begins as soon as these are done."""
    roles: frozenset[Role] = frozenset()
    """It is left out where no host has one of them; empty: it never is."""
    units: tuple[str, ...] = ()
    """Those of them that belong on a host are started there."""


PHASES: Mapping[Phase, PhaseRow] = {
    # All addresses are known from the description, so certificates need no machine.
    Phase.CREATE_MACHINES: PhaseRow(),
    Phase.ISSUE_CERTIFICATES: PhaseRow(),
    Phase.CHECK_HOSTS: PhaseRow((Phase.CREATE_MACHINES, Phase.ISSUE_CERTIFICATES)),
    Phase.PUSH_BUNDLE: PhaseRow((Phase.CHECK_HOSTS,)),
    Phase.CONFIGURE_HOSTS: PhaseRow((Phase.PUSH_BUNDLE,)),
    # The runtime needs nobody, and importing images takes a while. What it starts is planned as a part of joining.
    Phase.START_RUNTIME: PhaseRow((Phase.CONFIGURE_HOSTS,), frozenset({Role.NODE})),
    Phase.START_ETCD: PhaseRow((Phase.CONFIGURE_HOSTS,), frozenset({Role.ETCD}), (ETCD_UNIT,)),
    Phase.START_CONTROL_PLANE: PhaseRow(
        (Phase.START_ETCD,), frozenset({Role.CONTROL_PLANE, Role.FEDERATION}), SERVING_UNITS
    ),
    Phase.JOIN_NODES: PhaseRow(
        (Phase.START_CONTROL_PLANE,),
        frozenset({Role.NODE}),
        (*RUNTIME_UNITS, *NODE_UNITS, *OPTIONAL_UNITS),
    ),
    Phase.START_NAME_SERVERS: PhaseRow((Phase.APPLY_ADDONS,), frozenset({Role.FEDERATION}), FEDERATION_LATE_UNITS),
    Phase.APPLY_ADDONS: PhaseRow((Phase.START_CONTROL_PLANE,)),
    # What Prometheus may see is among the add-ons.
    Phase.START_MONITORING: PhaseRow(
        (Phase.APPLY_ADDONS, Phase.JOIN_NODES), frozenset({Role.CONTROL_PLANE}), (PROMETHEUS_UNIT,)
    ),
}
"""What `make_plan` lists and `actions.cluster.apply` does."""


def hosts_of(phase: Phase, spec: ClusterSpec) -> list[HostSpec]:
    """Where the phase starts services."""
    return [host for host in spec.hosts if host.roles & PHASES[phase].roles]


@dataclass(frozen=True, slots=True)
class Change:
    """One thing that apply would do. `host` is empty for what concerns the operator's machine or the API."""

    phase: str
    """Its title."""
    what: str
    host: str = ""

    def __str__(self) -> str:
        return f"{self.host}: {self.what}" if self.host else self.what


@dataclass(frozen=True, slots=True)
class FileChanges:
    """What Ansible's check mode says about one host."""

    paths: tuple[str, ...]
    inputs: Mapping[str, str] = field(default_factory=dict)
    """Unit -> hash of its inputs, of those whose file changes. A process that runs from others needs a restart."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Observed:
    """What was found before anything is changed."""

    release: str
    """Digest of the bundle that hosts should run."""
    machines: Mapping[str, MachineState] = field(default_factory=dict)
    facts: Mapping[str, HostFacts] = field(default_factory=dict)
    """Of hosts that answer; the others are fresh."""
    certificates: Sequence[str] = ()
    """A sentence for each certificate that is missing or to be renewed."""
    wanted_inputs: Mapping[str, str] = field(default_factory=dict)
    """Host name -> hash of all that its files are made from."""
    file_changes: Mapping[str, "FileChanges"] = field(default_factory=dict)
    """Host name -> what writing its files would change, as far as hosts were asked."""
    recorded: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    """Host name -> (hash of inputs, hash of files) after files were last laid down."""
    api: Sequence[str] = ()
    """A sentence for each object that is missing or differs in the API."""

    def of(self, host: HostSpec) -> HostFacts:
        return self.facts.get(host.name, FRESH)


def make_plan(spec: ClusterSpec, observed: Observed) -> tuple[Change, ...]:
    """Every change, in the order of the phases. Empty when all is as it should be."""
    changes: list[Change] = []
    for host in spec.hosts:
        state = observed.machines.get(host.name, MachineState.RUNNING)
        if state is not MachineState.RUNNING:
            verb = "make" if state is MachineState.ABSENT else "start"
            changes.append(Change(Phase.CREATE_MACHINES, f"{verb} the machine", host.name))
    changes += [Change(Phase.ISSUE_CERTIFICATES, text) for text in observed.certificates]
    changes += [
        Change(Phase.PUSH_BUNDLE, f"unpack release {observed.release}", host.name)
        for host in needing_release(spec, observed)
    ]
    for host in needing_files(spec, observed):
        known = observed.file_changes.get(host.name)
        texts = (
            [f"change {path}" for path in known.paths] or ["compare the roles' files; none differs"]
            if known
            else ["bring the roles' files to their desired state"]
        )
        changes += [Change(Phase.CONFIGURE_HOSTS, text, host.name) for text in texts]
    for phase in PHASES:
        for host in hosts_of(phase, spec):
            changes += [Change(phase, text, host.name) for text in _unit_changes(phase, host, observed)]
    changes += [
        Change(Phase.JOIN_NODES, f"stop {unit}", host.name)
        for host in spec.with_role(Role.NODE)
        for unit in units_to_stop(host, observed.of(host), OPTIONAL_UNITS)
    ]
    changes += [
        Change(Phase.START_NAME_SERVERS, f"stop {unit}", host.name)
        for host in spec.with_role(Role.FEDERATION)
        for unit in units_to_stop(host, observed.of(host), FEDERATION_LATE_UNITS)
    ]
    changes += [Change(Phase.APPLY_ADDONS, text) for text in observed.api]
    changes += [
        Change(Phase.START_MONITORING, f"stop {unit}", host.name)
        for host in spec.hosts
        for unit in units_to_stop(host, observed.of(host), (PROMETHEUS_UNIT,))
    ]
    return tuple(changes)


def needing_release(spec: ClusterSpec, observed: Observed) -> list[HostSpec]:
    return [host for host in spec.hosts if observed.release not in observed.of(host).releases]


def needing_files(spec: ClusterSpec, observed: Observed) -> list[HostSpec]:
    """Hosts whose files were made from something else, or were changed by somebody since."""
    return [
        host
        for host in spec.hosts
        if not observed.of(host).laid_down
        or observed.recorded.get(host.name) != (observed.wanted_inputs.get(host.name, ""), observed.of(host).laid_down)
    ]


def units_to_start(host: HostSpec, facts: HostFacts, units: Sequence[str]) -> list[str]:
    """Of `units`, those that belong on the host and do not run."""
    return [unit for unit in units if unit in units_of(host) and not facts.unit(unit).active]


def units_to_restart(host: HostSpec, facts: HostFacts, units: Sequence[str]) -> list[str]:
    """Of `units`, those that run from inputs that have changed since, or say that they fail."""
    running = {unit: facts.unit(unit) for unit in units if unit in units_of(host) and facts.unit(unit).active}
    return [unit for unit, known in running.items() if known.stale or known.fault]


def units_to_stop(host: HostSpec, facts: HostFacts, units: Sequence[str]) -> list[str]:
    """Of `units`, those that run and do not belong on the host any more."""
    return [unit for unit in units if unit not in units_of(host) and facts.unit(unit).active]


def _unit_changes(phase: Phase, host: HostSpec, observed: Observed) -> list[str]:
    units, facts = PHASES[phase].units, observed.of(host)
    if expected := observed.file_changes.get(host.name):
        facts = _with_inputs(facts, expected.inputs)
    elif facts.release and facts.release != observed.release:
        # Every unit's inputs name its release, so a new one makes all that run stale.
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
