"""The `provision secrets` commands, which manage the keys that encrypt Secrets in etcd."""

import click

from cluster.wording import pluralize
from provisioner.actions.secrets.rotate_key import read_key_usage, rotate_secret_key
from provisioner.cli.frame import ASK_BECOME_PASS, JSON, working_on
from provisioner.cli.plans import DRY_RUN_PLAN, approval
from provisioner.operations.secret_key_usage import KeyUsage
from provisioner.phases.connect import connect_hosts
from provisioner.phases.encryption_keys import read_keys
from provisioner.run import Run

NAME = click.argument("name", default="dev")


@click.group()
def secrets() -> None:
    """Rotate the keys that encrypt Secrets at rest."""


def show_key_usage(name: str, as_json: bool) -> None:
    with working_on(name, as_json, changes=False) as work:
        run = work.run()
        keys = [key.name for key in read_keys(work.home.pki)]
        counts = work.finish(run, _count_secrets(run, keys[0]))
        counted = [f"{key}: {pluralize(count, 'Secret')}" for key, count in sorted(counts.counts.items())]
        message = "\n".join([f"Keys: {', '.join(keys)}; the first one encrypts new data.", *counted])
        work.print_result(message, cluster=name, keys=keys, sealed=dict(counts.counts))
        if counts.under_others(keys[0]):
            raise click.exceptions.Exit(1)


async def _count_secrets(run: Run, wanted: str) -> KeyUsage:
    await connect_hosts(run, run.spec.hosts, booting=False)
    return await read_key_usage(run, wanted)


@secrets.command("rotate-key")
@NAME
@click.option("--rollback", is_flag=True, help="Roll back an unfinished rotation to the previous key.")
@DRY_RUN_PLAN
@JSON
@ASK_BECOME_PASS
def rotate_key(name: str, rollback: bool, dry_run: bool, digest: str, as_json: bool) -> None:
    """
    Rotate the encryption key, without downtime. Re-encrypts every Secret and removes the old key.

    If interrupted, run the same command to resume. Older snapshots need the old key, so it is kept on this machine.
    """
    with working_on(name, as_json) as work:
        run, approve = work.run(), approval(digest, dry_run=dry_run, as_json=as_json)
        if target := work.finish(run, rotate_secret_key(run, approve, back=rollback)):
            work.print_result(
                f"Every Secret is encrypted with {target}; no other key is in use.", cluster=name, key=target
            )
