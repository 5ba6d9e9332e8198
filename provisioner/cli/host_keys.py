"""The `provision nodes accept-key` command, which pins a host's changed SSH key after the operator has verified it."""

import dataclasses

import click

from provisioner.cli.frame import JSON, ConnectionOptions, working_on
from provisioner.errors import InventoryError
from provisioner.phases.connect import connect_hosts
from provisioner.run import Run


@click.command("accept-key")
@click.argument("name")
@click.argument("host")
@click.option("--fingerprint", default="", metavar="SHA256:…", help="Fingerprint of the new key, as read on the host.")
@JSON
def accept_key(name: str, host: str, fingerprint: str, as_json: bool) -> None:
    """
    Pin a host's current SSH key, replacing the old one.

    Without --fingerprint, prints both fingerprints and changes nothing. To get the fingerprint, run this on the host's
    console: ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub
    """
    with working_on(name, as_json, ConnectionOptions()) as work:
        run, pins = work.run(), work.home.known_hosts
        run = dataclasses.replace(run, access=dataclasses.replace(run.access, accepted_fingerprint=fingerprint))
        before = pins.read_bytes() if pins.exists() else b""
        work.finish(run, _log_in(run, host))
        changed = pins.read_bytes() != before
        message = (
            f"Pinned the host key of {host}." if changed else f"The host key of {host} already matches the pinned key."
        )
        work.print_result(message, cluster=name, host=host, pinned=changed)


async def _log_in(run: Run, name: str) -> None:
    host = next((host for host in run.spec.hosts if host.name == name), None)
    if host is None:
        known = ", ".join(host.name for host in run.spec.hosts)
        raise InventoryError(
            f"there is no host {name} in {run.spec.name}",
            why=f"its hosts are {known}",
            next_step="Specify one of these.",
        )
    await connect_hosts(run, [host], booting=False)
