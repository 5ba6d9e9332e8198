"""
The operation record: what each unfinished operation needs to resume, and which commands may start in the meantime.

See decisions/0031-one-operation-record.md. Commands that can find all their remaining work on the hosts have no entry.
"""

import dataclasses
from collections.abc import Callable, Collection
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, ClassVar, TypeVar

from cluster.stored_formats import OPERATION_FILES, OPERATIONS, Content
from provisioner.errors import ProvisionError
from provisioner.state import CLUSTER, RECONCILE, ClusterHome, ClusterRecord, record_of
from provisioner.state_files import read_stored, write_stored

_REPAIRS = ("etcd", "state", "machines", "start", "stop", "backup", "restore", "certs rotate", "nodes accept-key")
"""Commands and groups that an operation may need before it can resume, or that only save data."""


class Stage(StrEnum):
    """A stage of replacing CAs. Every stage except the first and last trusts both generations or can return to that."""

    START = "start"
    TRUST = "trust"
    SIGN = "sign"
    DROP = "drop"
    RETIRE = "retire"

    @property
    def effect(self) -> str:
        return {
            Stage.START: "only the old CAs are trusted",
            Stage.TRUST: "both generations of CAs are trusted, the old one signs",
            Stage.SIGN: "both generations of CAs are trusted, the new one signs",
            Stage.DROP: "only the new CAs are trusted",
            Stage.RETIRE: "tokens signed with the old ServiceAccount key are rejected",
        }[self]


@dataclass(frozen=True)
class Operation:
    """An entry of the record. There is at most one of each kind."""

    key: ClassVar[str]
    verb: ClassVar[str]
    """The command or group that starts it."""
    is_exclusive: ClassVar[bool] = True
    """Whether only repairs may run until it is finished."""
    replaces_hosts: ClassVar[bool] = False
    """Whether other unfinished work is obsolete, because its hosts are given up."""

    @property
    def is_ended_by_reconcile(self) -> bool:
        """Whether `provision cluster` finishes or undoes it."""
        return False

    def summary(self, home: ClusterHome) -> str:
        raise NotImplementedError

    def resume_command(self, home: ClusterHome, typed: str = "") -> str:
        """`typed` is the command line in the ledger, if it has one."""
        return getattr(self, "command", "") or typed or home.command(self.verb)

    def needed_hosts(self, masters: Collection[str]) -> set[str]:
        """Return the hosts that must be up before an exclusive operation resumes."""
        return set()

    def leaving_hosts(self) -> set[str]:
        """Return the needed hosts that it removes. With --dead, it resumes without them."""
        return set()

    def undo_command(self, home: ClusterHome) -> str:
        """Return the command that undoes it, if that is not `provision cluster`."""
        return ""

    def next_step(self, command: str) -> str:
        return f"`{command}` resumes it"

    def blocks(self, verb: str) -> bool:
        if verb == RECONCILE and self.is_ended_by_reconcile:
            return False
        return self.is_exclusive and not any(f"{verb} ".startswith(f"{repair} ") for repair in _REPAIRS)


@dataclass(frozen=True)
class Destruction(Operation):
    """Stands for `ClusterRecord.destroying`, and is not stored."""

    key, verb, replaces_hosts = "destruction", "destroy", True

    def summary(self, home: ClusterHome) -> str:
        return f"{home.kind} {home.name} is partially destroyed"


@dataclass(frozen=True)
class Adoption(Operation):
    key, verb = "adoption", "adopt"
    stage: Stage
    command: str = ""

    def summary(self, home: ClusterHome) -> str:
        return f"cluster {home.name} is partially adopted"

    def resume_command(self, home: ClusterHome, typed: str = "") -> str:
        return self.command or f"{home.command(self.verb)} --inventory=FILE"

    def blocks(self, verb: str) -> bool:
        return verb != self.verb


@dataclass(frozen=True)
class Move(Operation):
    """A restore on new hosts."""

    key, verb, replaces_hosts = "move", "etcd restore-on-new-hosts", True
    before: ClusterRecord
    after: ClusterRecord
    snapshot: str
    """File name."""
    inventory: str = ""
    """The SHA-256 of the inventory that lists the new hosts, if there is one."""
    is_restored: bool = False
    """Whether the new hosts serve the snapshot, so that restoring it again would lose writes."""

    @property
    def is_ended_by_reconcile(self) -> bool:
        return self.is_restored

    def summary(self, home: ClusterHome) -> str:
        return "the move to new hosts is unfinished"

    def resume_command(self, home: ClusterHome, typed: str = "") -> str:
        inventory = f" --inventory={self.after.inventory_name}" if self.inventory else ""
        return typed or f"{home.command('etcd restore')} {self.snapshot} --on-new-hosts{inventory}"

    def blocks(self, verb: str) -> bool:
        return not self.is_restored and super().blocks(verb)


@dataclass(frozen=True)
class Restore(Operation):
    key, verb = "restore", "etcd restore"
    id: str
    snapshot: str
    """File name."""
    floor: int = 0
    """An upper bound of all revisions issued so far. Revisions after the restore are higher."""
    without: tuple[str, ...] = ()
    """Excluded hosts, which are no longer members."""
    salvaged: str = ""
    """The host whose data directory the snapshot was made from, if any."""
    has_replaced_data: bool = False
    """Whether a member may have lost its previous data."""

    @property
    def is_ended_by_reconcile(self) -> bool:
        return not self.has_replaced_data

    def summary(self, home: ClusterHome) -> str:
        return "an etcd restore is unfinished"

    def needed_hosts(self, masters: Collection[str]) -> set[str]:
        return {*masters} - {*self.without}

    def resume_command(self, home: ClusterHome, typed: str = "") -> str:
        source = f"--from-data-dir {self.salvaged}" if self.salvaged else self.snapshot
        return typed or " ".join([home.command(self.verb), source, *(f"--without {host}" for host in self.without)])


@dataclass(frozen=True)
class MasterChange(Operation):
    """A change of the control plane. The first run decides which hosts to add and remove."""

    key, verb = "master_change", "nodes"
    command: str
    coming: tuple[str, ...]
    going: tuple[str, ...]
    dead: tuple[str, ...]
    after: ClusterRecord
    """The cluster record to store when the change is complete."""

    def summary(self, home: ClusterHome) -> str:
        return f"{'masters' if home.kind == CLUSTER else 'hosts'} of {home.kind} {home.name} are being changed"

    def needed_hosts(self, masters: Collection[str]) -> set[str]:
        return {*masters, *self.going} - {*self.dead}

    def leaving_hosts(self) -> set[str]:
        return {*self.going} - {*self.dead}

    def undo_command(self, home: ClusterHome) -> str:
        return "" if self.going else " ".join([home.command("nodes remove"), *self.coming])


@dataclass(frozen=True)
class Joining(Operation):
    """Workers that are being added. They are in the cluster record from the first change."""

    key, verb, is_exclusive = "joining", "nodes add", False
    command: str
    coming: tuple[str, ...]

    @property
    def is_ended_by_reconcile(self) -> bool:
        return True

    def summary(self, home: ClusterHome) -> str:
        noun = "nodes" if len(self.coming) > 1 else "node"
        return f"{noun} {', '.join(sorted(self.coming))} did not finish joining {home.name}"

    def blocks(self, verb: str) -> bool:
        return verb == self.verb


@dataclass(frozen=True)
class CaRotation(Operation):
    """The desired stage, which determines the files in pki/. The defaults stand for no rotation."""

    key, verb, is_exclusive = "ca_rotation", "certs rotate-ca", False
    stage: Stage = Stage.START
    whole: bool = True
    """Whether all hosts have reached the stage and its gate has passed."""
    back: bool = False
    """Whether the stage is the target of a rollback."""

    def summary(self, home: ClusterHome) -> str:
        return self.stage.effect if self.whole else f"the rotation was interrupted before completing stage {self.stage}"

    def resume_command(self, home: ClusterHome, typed: str = "") -> str:
        return home.command(self.verb) + (" --rollback" if self.back and not self.whole else "")

    def next_step(self, command: str) -> str:
        waiting = {
            Stage.TRUST: "restart Pods that read the CA only at startup, then continue",
            Stage.SIGN: "distribute the new kubeconfig to everyone who has a copy, then continue",
            Stage.DROP: "kubelets renew the tokens signed with the old key within 50 minutes; after that, finish",
        }
        is_waiting = self.whole and self.stage in waiting
        return f"{waiting[self.stage]} with `{command}`" if is_waiting else super().next_step(command)


class VersionStage(StrEnum):
    """A stage of changing the Kubernetes version. The clients are controller managers, schedulers and kubelets."""

    LOWER = "lower"
    RAISE_SERVERS = "raise-servers"
    RAISE_CLIENTS = "raise-clients"
    HIGHER = "higher"
    LOWER_CLIENTS = "lower-clients"
    LOWER_SERVERS = "lower-servers"


@dataclass(frozen=True)
class VersionChange(Operation):
    """
    A change between two Kubernetes versions. Every command generates the hosts' files from its stage.

    A stage is recorded only when hosts may reach it in any order, so no command can make a client newer than a server.
    """

    key, verb, is_exclusive = "version_change", "upgrade", False
    lower: str
    higher: str
    raises: bool
    stage: VersionStage
    release_before: str = ""
    release: str = ""
    """The digest of the release to end with."""

    @property
    def target(self) -> str:
        return self.higher if self.raises else self.lower

    @property
    def final_stage(self) -> VersionStage:
        return VersionStage.HIGHER if self.raises else VersionStage.LOWER

    @property
    def is_uniform(self) -> bool:
        """Whether all services have the same version, because the change has not started or is complete."""
        return self.stage in (VersionStage.LOWER, VersionStage.HIGHER)

    @property
    def server_version(self) -> str:
        return self.lower if self.stage in (VersionStage.LOWER, VersionStage.LOWER_SERVERS) else self.higher

    @property
    def client_version(self) -> str:
        return self.higher if self.stage in (VersionStage.HIGHER, VersionStage.RAISE_CLIENTS) else self.lower

    def summary(self, home: ClusterHome) -> str:
        return f"the {'upgrade' if self.raises else 'rollback'} to Kubernetes {self.target} is unfinished"

    def resume_command(self, home: ClusterHome, typed: str = "") -> str:
        return home.command(self.verb) + ("" if self.raises else " --back")


KINDS = (Adoption, Move, Restore, MasterChange, Joining, VersionChange, CaRotation)
"""In the order in which to resume them."""
Kind = TypeVar("Kind", bound=Operation)
_FROM_JSON: dict[Any, Callable[[Any], Any]] = {ClusterRecord: record_of, tuple[str, ...]: tuple}


def read_operation(home: ClusterHome, kind: type[Kind]) -> Kind | None:
    operation = _read(home).get(kind.key)
    return operation if isinstance(operation, kind) else None


def record_operation(home: ClusterHome, operation: Operation) -> None:
    """Add the operation, or replace the one of its kind. The caller holds the lock."""
    _write(home, _read(home) | {operation.key: operation})


def end_operation(home: ClusterHome, *kinds: type[Operation]) -> None:
    operations = _read(home)
    remaining = {key: operation for key, operation in operations.items() if not isinstance(operation, kinds)}
    if remaining != operations:
        _write(home, remaining)


def end_reconciled_operations(home: ClusterHome) -> None:
    """End the operations that a successful `provision cluster` has finished or undone."""
    end_operation(home, *(type(operation) for operation in _read(home).values() if operation.is_ended_by_reconcile))


def unfinished_operations(home: ClusterHome, hosts: Collection[str] = ()) -> list[Operation]:
    """Return the operations in the order in which to resume them. `hosts` are the names in the cluster record."""
    record = home.read_record()
    if record is not None and record.destroying:
        return [Destruction()]
    operations = _read(home)
    joining = operations.get(Joining.key)
    if isinstance(joining, Joining) and not set(joining.coming).intersection(hosts):
        del operations[Joining.key]  # the hosts never entered the cluster record, or were removed again
    if Move.key in operations:
        operations.pop(Restore.key, None)  # it is a part of the move
    return [operations[kind.key] for kind in KINDS if kind.key in operations]


def require_may_start(home: ClusterHome, verb: str, command: str = "", hosts: Collection[str] = ()) -> None:
    """Raise ProvisionError if an operation must be finished first, unless `command` resumes or undoes it."""
    for operation in unfinished_operations(home, hosts):
        resume, undo = operation.resume_command(home), operation.undo_command(home)
        if command == resume or (undo and sorted(command.split()) == sorted(undo.split())):
            return
        if operation.blocks(verb):
            other = f", or `{home.reconcile_command}`" if operation.is_ended_by_reconcile else ""
            other += f", or undo it with `{undo}`" if undo else ""
            raise ProvisionError(
                operation.summary(home),
                why="an earlier run did not finish",
                next_step=f"Run `{resume}` again first{other}.",
            )


def _read(home: ClusterHome) -> dict[str, Operation]:
    """Read the record, and the separate files of earlier versions that it has not replaced yet."""
    operations: dict[str, Operation] = {}
    for name, format_ in (*OPERATION_FILES.items(), (home.operations.name, OPERATIONS)):
        next_step = "Restore the file from a backup of the cluster's directory."
        operations |= read_stored(home.path / name, format_, _parse, next_step=next_step) or {}
    return operations


def _parse(content: Content) -> dict[str, Operation]:
    kinds: dict[str, Any] = {kind.key: kind for kind in KINDS}
    operations = {}
    for key, values in content.items():
        types = {field.name: field.type for field in dataclasses.fields(kinds[key])}
        converters: dict[str, Any] = {name: _FROM_JSON.get(type_, type_) for name, type_ in types.items()}
        operations[key] = kinds[key](**{name: converters[name](value) for name, value in values.items()})
    return operations


def _write(home: ClusterHome, operations: dict[str, Operation]) -> None:
    # Earlier versions would overlook the operations. The current format of the cluster record makes them stop.
    if (record := home.read_record()) is not None:
        home.write_record(record)
    if separate_files := [path for name in OPERATION_FILES if (path := home.path / name).exists()]:
        _store(home, _read(home))  # first, so that no crash loses an operation or brings back one that has ended
        for path in separate_files:
            path.unlink()
    if operations:
        _store(home, operations)
    else:
        home.operations.unlink(missing_ok=True)


def _store(home: ClusterHome, operations: dict[str, Operation]) -> None:
    write_stored(home.operations, OPERATIONS, {key: dataclasses.asdict(entry) for key, entry in operations.items()})
