"""`provision backup release`."""

from typing import Any

import click

from cluster.data.backups.holds import holding
from provisioner.cli.backup.target import NAMESPACE, connecting


@click.command()
@NAMESPACE
@click.option("--privileged", is_flag=True, help="Allow the objects that a restore creates only with this option.")
def release(privileged: bool, **given: Any) -> None:
    """
    Let a held copy act like the original.

    A restore into another namespace holds the copy. This resumes its CronJobs and Jobs, lets its Pods connect to
    anything that the original's can, and creates its Ingresses, load balancers and other objects that have waited.
    First change the credentials, addresses and host names that it must not share with the original. Its
    BackupSchedules stay suspended.
    """
    with connecting("the release failed", given) as target:
        titles = target.run(lambda client: holding.release(client, target.namespace, privileged=privileged))
        target.print_result(
            f"Released the copy in namespace {target.namespace}. Its Pods can connect to the outside.",
            *([f"These objects have taken effect: {', '.join(titles)}."] if titles else []),
            released=titles,
        )
