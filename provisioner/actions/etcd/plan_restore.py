"""Plan the restore of a cluster from a snapshot, optionally with another release. Pure."""

import dataclasses
from collections.abc import Sequence

from cluster.wording import pluralize
from inventory.model import ClusterSpec, Role
from provisioner.actions.etcd.restore_release import release_actions
from provisioner.errors import InventoryError
from provisioner.execution.actions import Action, ActionPlan, Difference
from provisioner.state import command_line


def plan_restore(
    spec: ClusterSpec,
    snapshot: str,
    *,
    dropped_keys: Sequence[str] = (),
    release: str = "",
    without: Sequence[str] = (),
) -> ActionPlan:
    """
    Return the restore plan.

    Args:
        spec: The cluster without the excluded hosts (`without_hosts`).
        snapshot: The snapshot's file name.
        dropped_keys: Names of retired encryption keys, which Secrets in the snapshot may still use.
        release: The digest of a release to install at the same time; empty to keep the current one.
        without: The names of the excluded hosts.
    """
    masters, members = spec.masters, spec.with_role(Role.ETCD)
    change = (Difference("etcd", "current data", snapshot),)
    sends = [Action(f"{host.name}/send", "upload and verify the snapshot", host.name) for host in members]
    restored = tuple(f"{host.name}/restore" for host in members)
    releasing = release_actions(spec, release, stopped=restored, serving="control-plane/start") if release else ()
    push, files, services = releasing[:1], releasing[1:2], releasing[2:]
    ready = _ids([*push, *sends])
    stop = Action("control-plane/stop", f"stop the control plane on {pluralize(len(masters), 'master')}", after=ready)
    etcd_stop = Action("etcd/stop", f"stop {pluralize(len(members), 'etcd member')}", after=(stop.id,))
    swaps = [
        Action(
            f"{host.name}/restore", "replace the member's data with the snapshot", host.name, (etcd_stop.id,), change
        )
        for host in members
    ]
    start = Action("etcd/start", "start all etcd members together", after=_ids([*swaps, *files]))
    keys = [
        Action(
            "control-plane/keys",
            f"give the masters the retired encryption keys {', '.join(dropped_keys)}",
            after=(stop.id, *_ids(files)),
        )
        for _ in dropped_keys[:1]
    ]
    exclusion = f"lock out {', '.join(without)}, which may rejoin without data"
    exclude = [Action("etcd/exclude", exclusion, after=(start.id, *_ids(keys))) for _ in without[:1]]
    serve = Action("control-plane/start", "start the control plane", after=(*_ids(keys), start.id, *_ids(exclude)))
    tidy = [Action(f"{host.name}/tidy", "remove the uploaded snapshot", host.name, (serve.id,)) for host in members]
    actions = (*push, *sends, stop, etcd_stop, *swaps, *files, start, *keys, *exclude, serve, *services, *tidy)
    return ActionPlan("etcd restore", spec.name, actions)


def _ids(actions: Sequence[Action]) -> tuple[str, ...]:
    return tuple(action.id for action in actions)


def without_hosts(spec: ClusterSpec, names: Sequence[str]) -> ClusterSpec:
    """Return the spec without the named hosts. Raises InventoryError if a name is unknown or no master remains."""
    if unknown := sorted(set(names) - {host.name for host in spec.hosts}):
        known = ", ".join(host.name for host in spec.hosts)
        raise InventoryError(
            f"{unknown[0]} is not a host of {spec.kind} {spec.name}",
            why=f"its hosts are {known}",
            next_step="Pass one of them to --without.",
        )
    left = dataclasses.replace(spec, hosts=tuple(host for host in spec.hosts if host.name not in names))
    if not left.with_role(Role.ETCD) or not left.masters:
        raise InventoryError(
            "no control plane would remain",
            why=f"without {', '.join(names)} there is no master with an etcd member",
            next_step=f"Restore on new hosts: `{command_line(spec.kind, spec.name, 'etcd restore')} --on-new-hosts`.",
        )
    return left
