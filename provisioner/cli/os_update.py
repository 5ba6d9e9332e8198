"""The `provision os-update` command, which updates the hosts' OS packages."""

import click

from provisioner.actions.os_update.apply import find_updates, update_os
from provisioner.actions.os_update.plan import plan_os_update
from provisioner.cli.frame import ASK_BECOME_PASS, JSON, ConnectionOptions, working_on
from provisioner.cli.plans import DRY_RUN_PLAN, should_execute_plan
from provisioner.execution.actions import ActionPlan
from provisioner.run import Run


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
    default=300.0,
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
    ask_become_pass: bool,
) -> None:
    """Update the OS packages on every host. Updates masters one at a time, then workers in batches."""
    with working_on(name, as_json, ConnectionOptions.from_prompt(ask_become_pass)) as work:
        run = work.run()
        done = work.finish(run, _update(run, reboot, batch, drain_timeout, digest, dry_run=dry_run, as_json=as_json))
        if done is None:
            return
        changed = sorted({action.host for action in done if action.host})
        text = f"{work.home.kind.capitalize()} {name}: the packages of {', '.join(changed)} are up to date."
        work.print_result(text if changed else "Nothing to do: every host has the newest packages.", changed=changed)


async def _update(
    run: Run, reboot: bool, batch: int, drain_timeout: float, digest: str, *, dry_run: bool, as_json: bool
) -> ActionPlan | None:
    with run.progress.phase("Inspect the current state"):
        states = await find_updates(run, dry=dry_run)
    plan = plan_os_update(run.spec, states, reboot=reboot, batch_percent=batch)
    if not should_execute_plan(plan, digest, dry_run=dry_run, as_json=as_json):
        return None
    return await update_os(run, states, boot=reboot, batch_percent=batch, drain_timeout=drain_timeout)
