"""The `provision os-update` command, which updates the hosts' OS packages."""

from dataclasses import asdict

import click

from cluster.maintenance.drain_rules import DRAIN_SECONDS
from cluster.wording import printable
from provisioner.actions.os_update.apply import update_os
from provisioner.actions.os_update.host import UpdateOptions
from provisioner.cli.frame import ASK_BECOME_PASS, JSON, working_on
from provisioner.cli.plans import DRY_RUN_PLAN, approval


@click.command("os-update")
@click.argument("name", default="dev")
@click.option("--reboot/--no-reboot", default=True, help="Drain and reboot hosts that need it (the default).")
@click.option(
    "--batch",
    type=click.IntRange(1, 100),
    default=20,
    show_default=True,
    help="Percentage of workers to drain at a time.",
)
@click.option(
    "--drain-timeout",
    type=click.FloatRange(1),
    default=DRAIN_SECONDS,
    show_default=True,
    help="Seconds to wait for running Jobs, and then for Pods to be evicted.",
)
@click.option(
    "--turn/--no-turn",
    default=True,
    help="In a member of a federation, wait for its permission before the first reboot (the default).",
)
@DRY_RUN_PLAN
@JSON
@ASK_BECOME_PASS
def os_update(
    name: str,
    reboot: bool,
    batch: int,
    drain_timeout: float,
    turn: bool,
    dry_run: bool,
    digest: str,
    as_json: bool,
) -> None:
    """Update the OS packages on every host. Updates masters one at a time, then workers in batches."""
    with working_on(name, as_json) as work:
        run, approve = work.run(), approval(digest, dry_run=dry_run, as_json=as_json)
        options = UpdateOptions(reboot, batch, drain_timeout, takes_turn=turn)
        if (done := work.finish(run, update_os(run, options, approve, dry=dry_run))) is None:
            return
        plan, results = done
        changed = sorted({action.host for action in plan if action.host})
        missing = {host: fixes for host, fixes in sorted(results.missing_fixes.items()) if fixes}
        ended_jobs = sorted({job for losses in results.losses for job in losses.jobs})
        ended_pods = sorted({pod for losses in results.losses for pod in losses.pods})
        title, hosts = f"{work.home.kind.capitalize()} {name}", ", ".join(changed)
        if missing:
            lines = [f"{title}: updated {hosts}." if changed else f"{title}: no update can be installed."]
        else:
            nothing = "Nothing to do: every host has the newest packages."
            lines = [f"{title}: the packages of {hosts} are up to date." if changed else nothing]
        lines += [f"{host} lacks security fixes: {', '.join(map(str, fixes))}." for host, fixes in missing.items()]
        lines += [f"Job {job} was interrupted." for job in ended_jobs]
        lines += [f"Pod {pod} was ended, and may not start again." for pod in ended_pods]
        work.print_result(
            "\n".join(map(printable, lines)),
            changed=changed,
            missing_fixes={host: [asdict(fix) for fix in fixes] for host, fixes in missing.items()},
            ended_jobs=ended_jobs,
            ended_pods=ended_pods,
        )
