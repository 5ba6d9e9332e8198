"""The commands for SSH keys: `provision nodes accept-key` and `provision nodes rotate-key`."""

import dataclasses

import click

from provisioner.actions.describe import hosts_named
from provisioner.actions.secrets.rotate_login_key import LoginKeyRotation
from provisioner.cli.frame import JSON, working_on
from provisioner.cli.plans import DRY_RUN_PLAN, should_execute_plan
from provisioner.phases.connect import connect_hosts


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
    with working_on(name, as_json) as work:
        run, pins = work.run(), work.home.known_hosts
        run = dataclasses.replace(run, access=dataclasses.replace(run.access, accepted_fingerprint=fingerprint))
        before = pins.read_bytes() if pins.exists() else b""
        work.finish(run, connect_hosts(run, hosts_named(run.spec, [host]), booting=False))
        changed = pins.read_bytes() != before
        message = (
            f"Pinned the host key of {host}." if changed else f"The host key of {host} already matches the pinned key."
        )
        work.print_result(message, cluster=name, host=host, pinned=changed)


@click.command("rotate-key")
@click.argument("name")
@DRY_RUN_PLAN
@JSON
def rotate_key(name: str, dry_run: bool, digest: str, as_json: bool) -> None:
    """
    Replace the SSH key of the machines that Hanse created.

    Also replaces the node autoscaler's key. All hosts must be reachable. The same command resumes an interrupted run.
    """
    with working_on(name, as_json) as work:
        run = work.run()
        rotation = LoginKeyRotation(run)
        if should_execute_plan(rotation.plan().plan, digest, dry_run=dry_run, as_json=as_json):
            work.finish(run, rotation.execute())
            work.print_result(f"The hosts accept the new key {work.home.ssh_key}, and reject the old one.")
