"""The `provision upgrade` command, and the `provision bundle` commands for air-gapped hosts."""

import asyncio
import contextlib
import dataclasses
from collections.abc import Iterator
from pathlib import Path

import click

from cluster.cli_support.upgrade_options import IGNORE_REMOVED_APIS, KUBERNETES
from cluster.version import is_too_old
from inventory.load import load_cluster
from inventory.model import ComponentBuild
from provisioner.actions.host_names import with_addresses
from provisioner.actions.inventory_file import located_errors, read_inventory
from provisioner.actions.upgrade.apply import UpgradeOptions
from provisioner.actions.upgrade.command import Upgrade, prepare_upgrade
from provisioner.actions.upgrade.state import describe_upgrade, upgrade_state
from provisioner.actions.upgrade.target import Target, choose_target
from provisioner.background import in_background
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.build import builds_of_release, ensure_bundle
from provisioner.bundle.builds import Builds, Pinned
from provisioner.bundle.files import export_bundle, forget_imported, import_bundle, imported_digests, version_of
from provisioner.bundle.model import Bundle
from provisioner.cli.frame import (
    ASK_BECOME_PASS,
    JSON,
    home_of,
    print_done,
    reported,
    run_to_end,
    working_on,
)
from provisioner.cli.plans import DRY_RUN_PLAN, should_execute_plan
from provisioner.phases.gather_facts import find_releases
from provisioner.phases.push_bundle import architectures_of
from provisioner.releases import find_bundle, read_release_state
from provisioner.run import Run


@click.command()
@click.argument("name", default="dev")
@click.option(
    "--to",
    "release",
    default="",
    metavar="RELEASE",
    help="Imported release to upgrade to (default: the installed release).",
)
@click.option(
    "--from", "file", type=click.Path(path_type=Path), help="Import the release in this file and upgrade to it."
)
@KUBERNETES
@IGNORE_REMOVED_APIS
@click.option("--back", is_flag=True, help="Roll back the last upgrade, or an unfinished one.")
@click.option(
    "--batch",
    type=click.IntRange(1, 100),
    default=20,
    show_default=True,
    help="Percentage of workers to upgrade at a time.",
)
@click.option(
    "--pause-after",
    default="",
    metavar="HOST|masters|canary",
    help="Pause after this point (canary: the first worker). Run the same command to resume.",
)
@DRY_RUN_PLAN
@JSON
@ASK_BECOME_PASS
def upgrade(
    name: str,
    release: str,
    file: Path | None,
    kubernetes: str,
    ignore_removed_apis: bool,
    back: bool,
    batch: int,
    pause_after: str,
    dry_run: bool,
    digest: str,
    as_json: bool,
) -> None:
    """
    Upgrade hosts to another release in a rolling update. Rolls back automatically if a host becomes unhealthy.

    The Kubernetes version stays unless --kubernetes is given.

    To resume a paused or interrupted upgrade, run the same command. To revert it, use --back.
    """
    if sum(map(bool, (release, file, back))) > 1:
        raise click.UsageError("--to, --from and --back are mutually exclusive")
    if kubernetes and back:
        raise click.UsageError("--kubernetes and --back are mutually exclusive")
    with working_on(name, as_json) as work:
        run, temporary = work.run(), False
        if file is not None:
            before = imported_digests(work.home.cache)
            release = import_bundle(file, work.home.cache).digest
            temporary = release not in before
        served = run.spec.kubernetes_version
        target = choose_target(work.home, served, release=release, kubernetes=kubernetes, back=back)
        target = dataclasses.replace(target, is_implied=not (release or back))
        options = UpgradeOptions(batch, pause_after, back, ignore_removed_apis)
        with _report_state_on_interrupt(run):
            done = work.finish(run, _upgrade(run, target, options, digest, dry_run=dry_run, as_json=as_json))
        if temporary and not (done and done.pauses):
            forget_imported(work.home.cache, release)  # a cluster that runs this release has its own archive
        if done is None:
            return
        if done.pauses:
            work.print_result(_describe_state(run), release=done.bundle.digest, paused_after=pause_after)
            return
        served = done.change.target if done.change else served
        serves = f" and serves Kubernetes {served}" if done.change or kubernetes else ""
        message = f"{work.home.kind.capitalize()} {name} runs release {done.bundle.digest}{serves}."
        message = message if len(done.plan) else f"Nothing to do: {message}"
        work.print_result(message, release=done.bundle.digest, kubernetes_version=served)


@contextlib.contextmanager
def _report_state_on_interrupt(run: Run) -> Iterator[None]:
    """Print the state of the upgrade when the user presses Ctrl-C."""
    try:
        yield
    except (KeyboardInterrupt, asyncio.CancelledError):
        run.progress.end()
        if message := _describe_state(run):
            click.echo(message, err=True)
        raise


def _describe_state(run: Run) -> str:
    """Describe the last observed state of the upgrade, or return "" if none is in progress."""
    state = upgrade_state(
        run.home, read_release_state(run.home), {host.name: run.facts_of(host).release for host in run.spec.hosts}
    )
    return describe_upgrade(state) if state else ""


async def _upgrade(
    run: Run, target: Target, options: UpgradeOptions, digest: str, *, dry_run: bool, as_json: bool
) -> Upgrade | None:
    """Return the executed upgrade, or None after a dry run."""
    is_resumed = bool((state := read_release_state(run.home)) and state.going_to)
    with run.progress.phase("Inspect the current state"):
        await find_releases(run)
        bundle = await in_background(lambda: _target(run, target.release))
        if target.is_implied and _is_too_old(bundle):
            bundle = await in_background(lambda: _target(run, ""))  # an earlier version began that upgrade
        prepared = await prepare_upgrade(run, bundle, target.change, options)
    if not should_execute_plan(prepared.plan, digest, dry_run=dry_run, as_json=as_json):
        return None
    if prepared.defaults and not digest and not is_resumed:
        prepared.defaults.require_no_closures()
    if len(prepared.plan):
        await prepared.execute()
    return prepared


def _is_too_old(bundle: Bundle) -> bool:
    return bool(version := version_of(bundle)) and is_too_old(version)


def _target(run: Run, release: str) -> Bundle:
    """Return the release with this digest, by default the installed one. Blocks. Raises ProvisionError."""
    cache, architectures = run.home.cache, architectures_of(run, run.spec.hosts)
    masters = [run.facts_of(host) for host in run.spec.hosts if host.serves_api]
    on_hosts = {digest: versions for facts in masters for digest, versions in facts.releases.items()}
    if not release:
        running = (facts.releases[facts.release] for facts in run.facts.values() if facts.release in facts.releases)
        builds = run.builds.not_older_than(versions.containerd for versions in running)
        return ensure_bundle(cache, run.progress.line, architectures, builds)
    is_elsewhere = release in on_hosts or release in imported_digests(cache)
    if not is_elsewhere and (own_builds := builds_of_release(cache, run.builds, release)):
        ensure_bundle(cache, run.progress.line, architectures, own_builds)
    return find_bundle(run.home, release, on_hosts, run.builds)


@click.group()
def bundle() -> None:
    """Export or import a release for air-gapped hosts."""


@bundle.command("export")
@click.argument("file", type=click.Path(path_type=Path))
@click.option(
    "--arch",
    "architectures",
    type=click.Choice([architecture.value for architecture in Architecture]),
    multiple=True,
    default=[Architecture.AMD64.value],
    show_default=True,
    help="The architecture of the hosts. Repeat the option for a mixed cluster.",
)
@click.option(
    "--inventory", type=click.Path(path_type=Path), help="Include the upstream builds that this inventory specifies."
)
@JSON
def export(file: Path, architectures: tuple[str, ...], inventory: Path | None, as_json: bool) -> None:
    """Export the installed release to one file. The file contains everything the hosts need."""
    with reported(as_json) as progress:
        components: tuple[ComponentBuild, ...] = ()
        if inventory:
            hosts = with_addresses(read_inventory(inventory), (), None, progress.line)
            with located_errors(hosts.text, hosts.original):
                components = load_cluster(hosts.text, str(inventory)).components
        wanted, builds = set(map(Architecture, architectures)), Builds(components, Pinned.PREFERRED)
        exported = run_to_end(asyncio.to_thread(ensure_bundle, home_of("none").cache, progress.line, wanted, builds))
        export_bundle(
            dataclasses.replace(
                exported, checksums={architecture: exported.checksums[architecture] for architecture in sorted(wanted)}
            ),
            file,
        )
        text = f"Release {exported.digest} ({exported.versions}) was exported to {file}."
        print_done(progress, as_json, text, release=exported.digest, **exported.versions._asdict(), file=str(file))


@bundle.command("import")
@click.argument("file", type=click.Path(path_type=Path), required=False)
@click.option("--undo", "release", metavar="RELEASE", help="Delete an imported release. Clusters keep their own copy.")
@JSON
def import_(file: Path | None, release: str | None, as_json: bool) -> None:
    """Verify an exported file and import its release for `upgrade --to`."""
    if (file is None) == (release is None):
        raise click.UsageError("pass either FILE or --undo RELEASE")
    with reported(as_json) as progress:
        cache = home_of("none").cache
        if file is None:
            forget_imported(cache, release or "")
            print_done(progress, as_json, f"Release {release} was deleted from this machine.", release=release)
            return
        imported = import_bundle(file, cache)
        text = f"Release {imported.digest} ({imported.versions}) was imported."
        print_done(progress, as_json, text, release=imported.digest, **imported.versions._asdict())
