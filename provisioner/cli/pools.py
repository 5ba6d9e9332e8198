"""The `provision pools` commands, which manage sets of identical workers."""

import dataclasses
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import click

from cluster.cli_support.options import combined
from cluster.wording import format_columns, pluralize
from inventory.load_pools import AUTOSCALING_KEYS, as_declared, pool_from_options
from inventory.model import Provider
from inventory.pools.model import NodePool
from provisioner.actions.autoscaler.location import require_autoscaler_possible
from provisioner.actions.autoscaler.status import AutoscalerStatus, read_status
from provisioner.actions.describe import describe_record
from provisioner.actions.execute import execute
from provisioner.actions.nodes.add import require_clock_of_a_master
from provisioner.actions.pools.apply import PoolUpdater
from provisioner.actions.pools.plan import losses, pool_summary
from provisioner.cli.autoscale import autoscale
from provisioner.cli.frame import JSON, YES, CommandContext, print_json, run_to_end, working_on
from provisioner.cli.nodes import DELETE_VOLUMES, DRAIN_TIMEOUT
from provisioner.cli.plans import DRY_RUN_PLAN, should_execute_plan
from provisioner.errors import InventoryError
from provisioner.execution.builder import PlanBuilder
from provisioner.pools.declare import with_requested_pool
from provisioner.pools.record import recorded_context

CLUSTER_AND_POOL = combined((click.argument("name"), click.argument("pool")))
CHANGE_OPTIONS = combined((DELETE_VOLUMES, DRAIN_TIMEOUT, YES, DRY_RUN_PLAN, JSON))
POOL_OPTIONS = combined(
    (
        click.option("--nodes", type=int, help="Number of nodes (default for a new pool: 1)."),
        click.option("--max", type=int, help="Autoscale the pool up to this number of nodes."),
        click.option("--min", type=int, help="With --max: fewest nodes (default: 0)."),
        click.option("--priority", type=int, help="With --max: pools with a higher priority grow first (default: 0)."),
        click.option("--repair/--no-repair", default=None, help="With --max: replace failed nodes (default: yes)."),
        click.option(
            "--instance-type",
            metavar="TYPE[,TYPE...]",
            help="Instance type, then fallbacks (default: the cluster's). Only a label on local machines.",
        ),
        click.option(
            "--architecture", metavar="amd64|arm64", help="CPU architecture (default: that of the instance type)."
        ),
        click.option("--image", help="Image name or ID, such as debian-13 (default: the cluster's)."),
        click.option("--zones", metavar="ZONE[,ZONE...]", help="Zones for the nodes (default: the cluster's zones)."),
        click.option("--spot/--no-spot", default=None, help="AWS: use spot instances."),
        click.option("--disk-gib", type=int, help="AWS and hypervisors: root disk size in GiB (default on AWS: 20)."),
        click.option("--label", "labels", multiple=True, metavar="KEY=VALUE", help="Node label; KEY- removes one."),
        click.option(
            "--taint", "taints", multiple=True, metavar="KEY=VALUE:EFFECT", help="Node taint; KEY- removes one."
        ),
    )
)
_COLUMNS = ("NAME", "STATE", "DESIRED", "CURRENT", "UP-TO-DATE", "TYPE", "ARCH", "IMAGE", "ZONES")


@click.group()
def pools() -> None:
    """Manage node pools: sets of identical workers."""


pools.add_command(autoscale)


@pools.command("list")
@click.argument("name", default="dev")
@JSON
def list_pools(name: str, as_json: bool) -> None:
    """List a cluster's pools, and explain the autoscaler's decisions."""
    with working_on(name, as_json, changes=False) as work:
        record = work.cluster.record
        summaries = [pool_summary(record.pools, pool, recorded_context(name, record)) for pool in record.pools.pools]
        status, autoscaler = AutoscalerStatus(), None
        if record.pools.autoscaled and record.quorum_formed:
            status = run_to_end(read_status(work.home, is_external=work.cluster.spec.node_autoscaler.external))
            autoscaler = {"leader": status.leader, "problem": status.problem}
        for summary in summaries:
            summary["explanations"] = list(status.explanations.get(summary["name"], ()))
        work.progress.end()
        if as_json:
            print_json({"event": "pools", "cluster": name, "pools": summaries, "autoscaler": autoscaler})
            return
        click.echo(_table(summaries) if summaries else f"Cluster {name} has no pools.")
        if autoscaler:
            click.echo("\n" + _autoscaling_text(summaries, status))


def _autoscaling_text(summaries: Sequence[Mapping[str, Any]], status: AutoscalerStatus) -> str:
    lines = [status.problem or f"The node autoscaler runs on {status.leader.rpartition('_')[0]}."]
    for pool in summaries:
        if pool["max"] is not None:
            lines.append(f"Pool {pool['name']} scales from {pool['min']} to {pluralize(pool['max'], 'node')}.")
            lines += [f"  {sentence}" for sentence in pool["explanations"]]
    return "\n".join(lines)


def _table(summaries: Sequence[Mapping[str, Any]]) -> str:
    rows = [_COLUMNS, *(tuple(str(cell) or "-" for cell in _row(summary)) for summary in summaries)]
    return "\n".join(format_columns(rows))


def _row(pool: Mapping[str, Any]) -> tuple[object, ...]:
    kind = ",".join(pool["instance_types"]) + (" (spot)" if pool["spot"] else "")
    counts = (pool["nodes"], len(pool["members"]), pool["updated"])
    return (pool["name"], pool["state"], *counts, kind, pool["architecture"], pool["image"], ",".join(pool["zones"]))


@pools.command()
@CLUSTER_AND_POOL
@POOL_OPTIONS
@DRY_RUN_PLAN
@JSON
def add(name: str, pool: str, dry_run: bool, digest: str, as_json: bool, **options: Any) -> None:
    """Create a pool and join its nodes."""

    def wanted(work: CommandContext) -> NodePool:
        new, known = _with_options(NodePool(name=pool), options), work.cluster.record.pools.pool(pool)
        if known and as_declared(known) != as_declared(new):
            raise InventoryError(
                f"cluster {name} already has a pool {pool}",
                why="its settings differ from these",
                next_step=f"Change it with `provision pools update {name} {pool}`, or choose another name.",
            )
        return new

    _change(name, wanted, dry_run=dry_run, digest=digest, as_json=as_json)


@pools.command()
@CLUSTER_AND_POOL
@POOL_OPTIONS
@click.option("--no-autoscaling", is_flag=True, help="Stop autoscaling, and keep the nodes unless --nodes is given.")
@CHANGE_OPTIONS
def update(name: str, pool: str, no_autoscaling: bool, **options: Any) -> None:
    """
    Change a pool. New machine settings replace its nodes one at a time; labels and taints change in place.

    Surplus nodes are drained one at a time.

    Without options, resumes an interrupted change and replaces lost machines. An empty value restores a default.
    """
    run_options = {
        key: options.pop(key) for key in ("delete_volumes", "drain_timeout", "sure", "dry_run", "digest", "as_json")
    }
    newest_image = options["image"] is not None
    if no_autoscaling and (given := [key for key in AUTOSCALING_KEYS if options[key] is not None]):
        raise click.UsageError(f"--no-autoscaling cannot be combined with --{given[0]}.")

    def wanted(work: CommandContext) -> NodePool:
        known = _existing(work, pool)
        return _with_options(dataclasses.replace(known, autoscaling=None) if no_autoscaling else known, options)

    _change(name, wanted, newest_image=newest_image, **run_options)


@pools.command()
@CLUSTER_AND_POOL
@CHANGE_OPTIONS
def remove(name: str, pool: str, **run_options: Any) -> None:
    """Drain and delete a pool's nodes one at a time, then the pool."""

    def wanted(work: CommandContext) -> NodePool:
        return dataclasses.replace(_existing(work, pool), nodes=0, autoscaling=None, removing=True)

    _change(name, wanted, **run_options)


def _existing(work: CommandContext, name: str) -> NodePool:
    known = work.cluster.record.pools
    if (pool := known.pool(name)) is None:
        raise InventoryError(
            f"cluster {work.home.name} has no pool {name}",
            why=f"its pools are {', '.join(candidate.name for candidate in known.pools)}"
            if known.pools
            else "it has no pools",
            next_step=f"Create it with `provision pools add {work.home.name} {name}`.",
        )
    return pool


def _with_options(pool: NodePool, options: Mapping[str, Any]) -> NodePool:
    """Return the pool with the options applied. A number of nodes cancels a removal. Raises InvalidInventoryError."""
    if pool.autoscaling and options.get("nodes") is not None:
        raise InventoryError(
            f"cannot set the number of nodes of pool {pool.name}",
            why="the autoscaler would change it again",
            next_step="Use `provision pools update` with --min and --max, or with --no-autoscaling and --nodes.",
        )
    keys = as_declared(pool) | ({} if options.get("max") is None else {"nodes": None})
    keys |= {key: None if value == "" else value for key, value in options.items() if value is not None}
    if isinstance(keys["zones"], str):
        keys["zones"] = [zone.strip() for zone in keys["zones"].split(",")]
    keys["labels"] = _edited_labels(pool.labels, options.get("labels", ()))
    keys["taints"] = _edited_taints(pool.taints, options.get("taints", ()))
    return dataclasses.replace(pool_from_options(pool.name, keys), removing=pool.removing and keys["nodes"] == 0)


def _edited_labels(labels: Mapping[str, str], edits: Sequence[str]) -> dict[str, str]:
    edited = dict(labels)
    for edit in edits:
        key, equals, value = edit.partition("=")
        if equals:
            edited[key] = value
        elif edit.endswith("-"):
            edited.pop(edit[:-1], None)
        else:
            raise click.BadParameter(f"{edit!r} is neither KEY=VALUE nor KEY-.", param_hint="--label")
    return edited


def _edited_taints(taints: Sequence[str], edits: Sequence[str]) -> list[str]:
    """As in `kubectl taint`, `KEY-` removes a key's taints, and `KEY:EFFECT-` removes one of them."""

    def key_and_effect(taint: str) -> tuple[str, str]:
        body, _, effect = taint.partition(":")
        return body.partition("=")[0], effect

    edited = list(taints)
    for edit in edits:
        if edit.endswith("-"):
            named = key_and_effect(edit[:-1])
            edited = [
                candidate
                for candidate in edited
                if named not in (key_and_effect(candidate), (key_and_effect(candidate)[0], ""))
            ]
        else:
            edited.append(edit)
    return edited


def _change(
    name: str,
    wanted: Callable[[CommandContext], NodePool],
    *,
    dry_run: bool,
    digest: str,
    as_json: bool,
    sure: bool = False,
    newest_image: bool = False,
    **run_options: Any,
) -> None:
    with working_on(name, as_json) as work:
        _require_pools_possible(work)
        before, requested = work.cluster.record, wanted(work)
        record = with_requested_pool(before, requested, newest_image=newest_image)
        pool = record.pools.pool(requested.name) or requested
        require_autoscaler_possible(work.home, record, describe_record(work.home, record))
        run = work.run()
        work.finish(run, require_clock_of_a_master(run))
        updater = PoolUpdater(work.home, work.run, **run_options)
        builder = PlanBuilder("pools", name)
        run_to_end(updater.plan_pool(builder, record, pool))
        if not should_execute_plan(builder.plan, digest, dry_run=dry_run, as_json=as_json):
            return
        if consequences := losses(builder.plan):
            work.confirm(consequences, sure=sure)
        run_to_end(execute(run, builder, f"change pool {pool.name}"))
        members = [member.name for member in updater.record.pools.members_of(pool.name)]
        text = f"Pool {pool.name} has {pluralize(len(members), 'node')}"
        text += f": {', '.join(members)}." if members else "."
        work.print_result(
            f"Removed pool {pool.name} from cluster {name}." if pool.removing else text,
            pool=pool.name,
            nodes=members,
            added=updater.added,
            removed=updater.removed,
        )


def _require_pools_possible(work: CommandContext) -> None:
    home, record = work.home, work.cluster.record
    if not Provider(record.provider).makes_machines:
        raise InventoryError(
            f"cluster {home.name} cannot have pools",
            why="it consists of existing hosts, and a pool creates and deletes its machines",
            next_step="Use `groups` in the inventory, and `provision nodes add`.",
        )
    if not record.quorum_formed:
        raise InventoryError(
            f"cluster {home.name} is not running",
            why="it is partially created",
            next_step=f"Run `{home.reconcile_command}` first.",
        )
