"""The `provision certs` commands."""

import dataclasses
from typing import Any

import click

from cluster.clock import utc_now
from cluster.wording import pluralize
from provisioner.actions.certs.federation_gate import JOIN_AGAIN
from provisioner.actions.certs.rotate import read_host_certificates, renew_certificates
from provisioner.actions.certs.rotate_ca import AuthorityRotation
from provisioner.actions.certs.rotation_stages import describe_rotation, stage_before, stages_ahead
from provisioner.actions.certs.schedule import schedule as schedule_renewals, unschedule
from provisioner.actions.certs.status import SOON_EXIT_CODE, advice, invalid_authorities, lines, read_certificates
from provisioner.cli.frame import ASK_BECOME_PASS, FEDERATION, JSON, print_json, without_options, working_on
from provisioner.cli.plans import DRY_RUN_PLAN, approval, should_execute_plan
from provisioner.operation_record import CaRotation, Stage
from provisioner.phases.ca_generations import read_rotation

NAME = click.argument("name", default="dev")


@click.group()
def certs() -> None:
    """Show certificate expiry and rotate certificates."""


@certs.command()
@NAME
@JSON
@ASK_BECOME_PASS
def status(name: str, as_json: bool) -> None:
    """
    Show every certificate in use and the days until it expires. Read-only.

    For an unreachable host, shows the last known certificates. Exits with 1 if a certificate has expired or is not yet
    valid, and with 5 if one expires within 14 days.
    """
    with working_on(name, as_json, changes=False) as work:
        run, pki = work.run(), work.home.pki
        for failure in work.finish(run, read_host_certificates(run)):
            click.echo(
                f"Showing the last known certificates of {failure.host}: {failure.what}: {failure.why}", err=True
            )
        statuses = read_certificates(run.spec, pki, utc_now())
        work.progress.end()
        for certificate in statuses if as_json else ():
            print_json(dataclasses.asdict(certificate))
        for line in [] if as_json else lines(statuses):
            click.echo(line)
        rotation = read_rotation(work.home)
        if rotation != CaRotation():
            click.echo(describe_rotation(rotation, work.home), err=True)
        if message := advice(statuses, work.home):
            click.echo(message, err=True)
        if any(entry.is_invalid for entry in statuses):
            raise click.exceptions.Exit(1)
        if any(entry.expires_soon for entry in statuses):
            raise click.exceptions.Exit(SOON_EXIT_CODE)


@certs.command()
@NAME
@click.option(
    "--due",
    is_flag=True,
    help="Renew only certificates that are invalid or in the last third of their lifetime; meant for timers.",
)
@click.option(
    "--timer",
    type=click.Choice(["install", "remove"]),
    help="Instead, manage a timer on this machine that runs this command with --due twice a day.",
)
@DRY_RUN_PLAN
@JSON
@ASK_BECOME_PASS
def rotate(timer: str | None, **options: Any) -> None:
    """
    Renew every certificate with the existing CAs. Services reload them without a restart.

    Requires only SSH, so it works even if all certificates have expired and the API is down.

    Only clusters with `certificate_renewal: operator` need the timer. It runs once immediately, without a terminal, so
    hosts must accept an SSH key that has no passphrase, and allow passwordless sudo.
    """
    if timer:
        others = ("due", "dry_run", "digest", "ask_become_pass")
        _schedule(remove=timer == "remove", **without_options(options, *others, because="--timer"))
    else:
        _rotate_certificates(**options)


def _rotate_certificates(name: str, due: bool, dry_run: bool, digest: str, as_json: bool) -> None:
    with working_on(name, as_json) as work:
        run = work.run()
        should_execute = approval(digest, dry_run=dry_run, as_json=as_json)
        count = work.finish(run, renew_certificates(run, only_due=due, should_execute=should_execute))
        if dry_run:
            return
        work.print_result(
            f"Renewed {pluralize(count, 'certificate')}." if count else "No certificate is due for renewal.",
            issued=count,
        )


def _schedule(name: str, remove: bool, as_json: bool) -> None:
    with working_on(name, as_json, changes=False) as work:
        if remove:
            gone = unschedule(work.home)
            message = "Removed the timer." if gone else "No timer is installed."
        else:
            message = f"Installed {schedule_renewals(name)}."
        work.print_result(message, scheduled=not remove)


@certs.command("rotate-ca")
@NAME
@click.option(
    "--stage",
    "until",
    type=click.Choice(["trust", "sign", "drop", "retire"]),
    default=None,
    help="Stop after this stage (default: drop, or retire if drop has been reached).",
)
@click.option("--rollback", is_flag=True, help="Roll back one stage.")
@click.option(
    "--allow-lockout",
    is_flag=True,
    help="Continue although a federation and its members would lose contact until `federate join`.",
)
@DRY_RUN_PLAN
@JSON
@ASK_BECOME_PASS
def rotate_ca(
    name: str, until: str | None, rollback: bool, allow_lockout: bool, dry_run: bool, digest: str, as_json: bool
) -> None:
    """
    Rotate all CAs in stages, without downtime. Also rotates the ServiceAccount signing key.

    trust: both the old and new CAs are trusted. sign: the new CAs sign. drop: the old CAs are no longer trusted.
    retire: tokens signed with the old key are no longer accepted. Each stage ends with a health gate. --rollback
    reverts any stage except retire.

    In a member of a federation, sign and retire wait until the federation is prepared for them. In a
    federation, sign and drop wait for its agents.
    """
    if rollback and until:
        raise click.UsageError("--rollback reverts one stage and cannot be combined with --stage")
    with working_on(name, as_json) as work:
        run, pki = work.run(), work.home.pki
        rotation = read_rotation(work.home)
        dead = bool(invalid_authorities(pki, utc_now()))
        wanted = Stage(until) if until else None
        stages = (stage_before(rotation),) if rollback else stages_ahead(rotation, wanted, dead=dead)
        rotating = AuthorityRotation(run, rotation, stages, back=rollback, dead=dead, allow_lockout=allow_lockout)
        if not should_execute_plan(rotating.plan().plan, digest, dry_run=dry_run, as_json=as_json):
            return
        if stages:
            work.finish(run, rotating.execute())
        rotation = read_rotation(work.home)
        work.print_result(describe_rotation(rotation, work.home), stage=rotation.stage, stages=list(stages))
        if work.home.kind == FEDERATION and not as_json:
            click.echo(
                f"If federate created this federation, run `federate init {name}` to pick up the new kubeconfig."
            )
        elif stages and (allow_lockout or dead) and not as_json:
            click.echo(f"If the cluster is a member of a federation, {JOIN_AGAIN}.")
