"""The `provision os-update` command, which updates the hosts' OS packages."""

import click

from cluster.maintenance.drain import DRAIN_SECONDS
from provisioner.actions.os_update.apply import UpdateOptions, update_os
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
    help="Seconds to wait for Pods to be evicted.",
)
@DRY_RUN_PLAN
@JSON
@ASK_BECOME_PASS
def os_update(
    name: str,
    reboot: bool,
    batch: int,
    drain_timeout: float,
    dry_run: bool,
    digest: str,
    as_json: bool,
) -> None:
    """Update the OS packages on every host. Updates masters one at a time, then workers in batches."""
    with working_on(name, as_json) as work:
        run, approve = work.run(), approval(digest, dry_run=dry_run, as_json=as_json)
        done = work.finish(run, update_os(run, UpdateOptions(reboot, batch, drain_timeout), approve, dry=dry_run))
        if done is None:
            return
        changed = sorted({action.host for action in done if action.host})
        text = f"{work.home.kind.capitalize()} {name}: the packages of {', '.join(changed)} are up to date."
        work.print_result(text if changed else "Nothing to do: every host has the newest packages.", changed=changed)
