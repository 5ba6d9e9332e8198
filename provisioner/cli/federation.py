"""The `provision federation` commands, which manage the hosts of a federation's control plane. Called by `federate`."""

from collections.abc import Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any

import click

from cluster.cli_support.options import federation_init_options
from inventory.model import Role, ZoneSettings
from provisioner.actions.cluster.stop import stop_services
from provisioner.actions.describe import ClusterOptions
from provisioner.actions.etcd.delay import timeouts_for_delay
from provisioner.actions.etcd.federation_store import back_up_store, restore_store
from provisioner.actions.etcd.snapshot import prune_local_snapshots, take_snapshot
from provisioner.actions.nodes.import_store import import_store
from provisioner.cli import lifecycle
from provisioner.cli.certs import certs
from provisioner.cli.cloud_options import read_cloud_options
from provisioner.cli.cluster import print_inventory
from provisioner.cli.etcd import etcd
from provisioner.cli.frame import (
    ASK_BECOME_PASS,
    FEDERATION,
    FORGET_UNREACHABLE,
    JSON,
    PURGE,
    YES,
    ConnectionOptions,
    connected,
    new_run,
    print_result,
    read_cluster,
    reported,
    resolve_home,
    run_to_end,
    typed_connection,
    working_on,
)
from provisioner.cli.machines import kill, start
from provisioner.cli.nodes import nodes as nodes_group
from provisioner.cli.os_update import os_update
from provisioner.cli.plans import DRY_RUN_PLAN
from provisioner.cli.snapshots import KEEP
from provisioner.cli.state import state
from provisioner.cli.status.command import status
from provisioner.cli.upgrade import upgrade
from provisioner.operation_record import Restore, read_operation
from provisioner.phases import zone_keys
from provisioner.progress import Progress
from provisioner.state import ClusterHome

NAME = click.argument("name")
_FILE = click.Path(path_type=Path, dir_okay=False)


@click.group()
@click.pass_context
def federation(context: click.Context) -> None:
    """Manage the hosts of a federation's control plane; `federate` manages the rest."""
    context.obj = FEDERATION  # makes the subcommands use federation state directories


# These commands treat hosts as they do in a cluster.
for shared in (status, upgrade, certs, state, nodes_group, os_update, print_inventory, kill, start):
    federation.add_command(shared)
federation.add_command(
    click.Group(
        "etcd",
        help="Manage etcd: health, backup and restore. Only multi-host federations use etcd.",
        commands=etcd.commands,
    )
)


@federation.command()
@NAME
@federation_init_options(click.STRING, _FILE, unset="")
@click.option(
    "--ca-directory",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    help="Directory with ca.crt and ca.key of a federation that moves to these hosts.",
)
@DRY_RUN_PLAN
@JSON
def init(
    name: str,
    dns_zone: str,
    nodes: int | None,
    provider: str | None,
    inventory: Path | None,
    hosts: str,
    region: str,
    ca_directory: Path | None,
    dry_run: bool,
    digest: str,
    as_json: bool,
    **flags: Any,
) -> None:
    """
    Install or reconcile a federation's control plane. Safe to run repeatedly.

    If any DNS provider option is given, the options replace all previous DNS provider settings.
    """
    addresses = tuple(word.strip() for word in hosts.split(",") if word.strip())
    served, keys = _zone(
        {key: message for key, message in flags.items() if key.startswith("dns_") and key != "dns_name"}
    )
    connection = typed_connection()
    with reported(as_json) as progress:
        home, file = resolve_home(name, inventory, progress, connection)
        options = ClusterOptions(
            nodes=nodes,
            provider=provider or "",
            inventory=file,
            hosts=addresses,
            region=region,
            cloud=read_cloud_options(flags),
            dns_zone=dns_zone,
            served=served,
            zone_keys=keys,
            ca_directory=ca_directory,
        )
        changes = lifecycle.reconcile(
            home, options, progress, connection, digest=digest, dry_run=dry_run, as_json=as_json
        )
        if dry_run:
            return
        changes += 0 if digest else _suit_etcd_timeouts(home, progress, connection)
        spec = read_cluster(home).spec
        served_by = f"Federation {name} is served by {', '.join(host.name for host in spec.hosts)}."
        text = (
            f"{served_by}\nKubeconfig: {home.kubeconfig}"
            if changes
            else f"Nothing to do: federation {name} is up to date."
        )
        facts = {
            "changes": changes,
            "kubeconfig": str(home.kubeconfig),
            "server": spec.api_endpoint,
            "servers": list(spec.api_servers),
            "name_servers": list(spec.name_servers),
            "provider": spec.provider.value,
            "dns": _dns_settings(home),
        }
        print_result(home, progress, as_json, text, **facts)


def _suit_etcd_timeouts(home: ClusterHome, progress: Progress, connection: ConnectionOptions) -> int:
    """Raise etcd's timeouts if the members are too far apart for them, and return the number of changes."""
    cluster = read_cluster(home)
    run = new_run(home, cluster, progress, connection)
    timeouts = run_to_end(connected(run, timeouts_for_delay(run, cluster.record)))
    return lifecycle.reconcile(home, ClusterOptions(etcd_timeouts=timeouts), progress, connection) if timeouts else 0


def _dns_settings(home: ClusterHome) -> dict[str, Any]:
    """Return what `federate` needs to manage a federation whose state was recovered or attached."""
    record = read_cluster(home).record
    files = {name: str(path) for name, path in zone_keys.kept_zone_keys(home.pki).items()}
    return {"zone": record.dns_zone, **asdict(record.served), "files": files}


def _zone(flags: Mapping[str, Any]) -> tuple[ZoneSettings | None, dict[str, Path]]:
    """Return the zone settings and the key files. The settings are None if no DNS option was given."""
    if not any(flags.values()):
        return None, {}
    served = ZoneSettings(
        provider=flags["dns_provider"] or ZoneSettings().provider,
        servers=flags["dns_servers"],
        zone_id=flags["dns_zone_id"],
        private=bool(flags["dns_private_zone"]),
        secondaries=flags["dns_secondaries"],
    )
    files = {
        zone_keys.UPDATE_KEY: flags["dns_key_file"],
        zone_keys.TRANSFER_KEY: flags["dns_transfer_key_file"],
        zone_keys.CREDENTIALS: flags["dns_credentials_file"],
    }
    return served, {name: path for name, path in files.items() if path is not None}


@federation.command()
@NAME
@KEEP
@JSON
@ASK_BECOME_PASS
def backup(name: str, keep: int, as_json: bool) -> None:
    """Back up the store to an encrypted snapshot. It is verified and kept on this machine."""
    with working_on(name, as_json) as work:
        run = work.run()
        taken = work.finish(run, take_snapshot(run, keep=keep) if run.spec.with_role(Role.ETCD) else back_up_store(run))
        prune_local_snapshots(run, keep)
        message = f"Snapshot of revision {taken.revision}: {taken.path}"
        work.print_result(message, snapshot=str(taken.path), revision=taken.revision)


@federation.command()
@NAME
@click.argument("snapshot", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@YES
@JSON
@ASK_BECOME_PASS
@click.pass_context
def restore(context: click.Context, name: str, snapshot: Path, sure: bool, as_json: bool) -> None:
    """Restore the store from a snapshot. Everything written after the snapshot is lost."""
    with working_on(name, as_json, changes=False) as work:
        has_etcd = bool(work.cluster.spec.with_role(Role.ETCD))
    if has_etcd:
        context.invoke(
            etcd.commands["restore"], name=name, sure=sure, snapshot=str(snapshot.absolute()), as_json=as_json
        )
        return
    with working_on(name, as_json) as work:
        run = work.run()
        work.confirm(f"Everything written to federation {name} after {snapshot.name} is lost.", sure=sure)
        work.finish(run, restore_store(run, snapshot))
        work.print_result(f"Federation {name} was restored from {snapshot.name}.", snapshot=str(snapshot))


@federation.command("import-store", hidden=True)
@NAME
@click.argument("file", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@JSON
@ASK_BECOME_PASS
def import_local_store(name: str, file: Path, as_json: bool) -> None:
    """Give new hosts the store file of a federation that ran on this machine. A restored store is never replaced."""
    with working_on(name, as_json, changes=False) as work:
        begun = read_operation(work.home, Restore)
        resumed = begun.resume_command(work.home) if begun else ""
    with working_on(name, as_json, command=resumed) as work:
        run = work.run()
        is_imported = work.finish(run, import_store(run, file))
        text = f"Federation {name} has the store {file}." if is_imported else "Nothing to do: the hosts have a store."
        work.print_result(text, imported=is_imported)


@federation.command()
@NAME
@JSON
@ASK_BECOME_PASS
def stop(name: str, as_json: bool) -> None:
    """Stop the services on the hosts. Their data is kept, and `init` starts them again."""
    with working_on(name, as_json) as work:
        run = work.run()
        stopped = work.finish(run, stop_services(run))
        text = f"Stopped {', '.join(stopped)}." if stopped else "No service was running."
        print_result(work.home, work.progress, as_json, text, event="stopped", stopped=stopped)


@federation.command()
@NAME
@JSON
@ASK_BECOME_PASS
@FORGET_UNREACHABLE
@PURGE
@YES
def destroy(**options: Any) -> None:
    """Uninstall a federation from its hosts. Also deletes the resources that were created for it."""
    lifecycle.destroy(**options)
