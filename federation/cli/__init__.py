"""
The `federate` command line: parses arguments, runs one action and returns an exit code (frame.py).

Commands are imported on first use. Add a row to `COMMANDS` for each new command.
"""

import click

from cluster.cli_support.federation_option import split_federation
from cluster.cli_support.lazy_commands import LazyCommand, LazyGroup
from cluster.version import VERSION

_CONTROL_PLANE, _MEMBERS, _OBJECTS = (f"federation.cli.{module}" for module in ("control_plane", "members", "objects"))
_RECOVERY = "federation.cli.recovery"
_OPERATE = "Create and operate"
_USE = "Connect"
_CLUSTERS = "Member clusters"
_APPLICATIONS = "Applications and traffic"
_RESTORE = "Back up and restore"
COMMANDS = {
    "init": LazyCommand(
        f"{_CONTROL_PLANE}:init", "Create a federation control plane, or restart failed services.", _OPERATE
    ),
    "status": LazyCommand(
        f"{_CONTROL_PLANE}:status",
        "Show the status of member clusters, placements and DNS, and the problems.",
        _OPERATE,
    ),
    "notify": LazyCommand(
        "federation.cli.notify:notify", "Test the receivers of the federation's notifications.", _OPERATE
    ),
    "upgrade": LazyCommand(
        "federation.cli.upgrade:upgrade",
        "Back up a federation and upgrade it to the installed version of Hanse.",
        _OPERATE,
    ),
    "stop": LazyCommand(f"{_CONTROL_PLANE}:stop", "Stop the federation's services.", _OPERATE),
    "destroy": LazyCommand(f"{_CONTROL_PLANE}:destroy", "Delete a federation and its data.", _OPERATE),
    "kubeconfig": LazyCommand("federation.cli.kubeconfig:kubeconfig", "Print the administrator's kubeconfig.", _USE),
    "ui": LazyCommand(f"{_CONTROL_PLANE}:ui", "Print the dashboard URL and a read-only token.", _USE),
    "grafana": LazyCommand(
        "federation.cli.grafana:grafana", "Write a Grafana data source and dashboards for all member clusters.", _USE
    ),
    "get": LazyCommand(f"{_OBJECTS}:get", "List objects of a KIND across member clusters.", _USE),
    "join": LazyCommand(f"{_MEMBERS}:join", "Register a member cluster.", _CLUSTERS),
    "token": LazyCommand("federation.cli.token:token", "Manage bootstrap tokens for pull-mode agents.", _CLUSTERS),
    "cordon": LazyCommand(f"{_MEMBERS}:cordon", "Mark a member cluster as unschedulable.", _CLUSTERS),
    "uncordon": LazyCommand(f"{_MEMBERS}:uncordon", "Mark a member cluster as schedulable.", _CLUSTERS),
    "taint": LazyCommand(f"{_MEMBERS}:taint", "Add or remove taints on a member cluster.", _CLUSTERS),
    "leave": LazyCommand(f"{_MEMBERS}:leave", "Unregister a member cluster.", _CLUSTERS),
    "migrate": LazyCommand(
        f"{_OBJECTS}:migrate", "Promote objects to the federation, or move them between clusters.", _APPLICATIONS
    ),
    "rebalance": LazyCommand(
        f"{_OBJECTS}:rebalance", "Reschedule objects by their policies and current capacity.", _APPLICATIONS
    ),
    "dns": LazyCommand(
        "federation.cli.dns:dns", "Inspect the federation's DNS records and delegate its zone.", _APPLICATIONS
    ),
    "service-gateway": LazyCommand(
        "federation.cli.service_gateway:service_gateway",
        "Carry exported Services between members over mutual TLS.",
        _APPLICATIONS,
    ),
    "protect": LazyCommand(
        "federation.cli.protect:protect", "Protect a namespace with backups, a standby and drills.", _RESTORE
    ),
    "bucket-keys": LazyCommand(
        "federation.cli.bucket_keys:bucket_keys", "List, narrow or replace the keys of backup buckets.", _RESTORE
    ),
    "confirm-lost": LazyCommand(
        "federation.cli.confirm_lost:confirm_lost",
        "Confirm that unreachable members are down, so that they fail over.",
        _RESTORE,
    ),
    "data": LazyCommand(
        "federation.cli.data:data", "Restore an application's data, or choose the copy that is current.", _RESTORE
    ),
    "retained": LazyCommand(
        "federation.cli.retained:retained",
        "List or delete retained data, or undo a deletion.",
        _RESTORE,
    ),
    "backup": LazyCommand(f"{_RECOVERY}:backup", "Back up a federation while it runs.", _RESTORE),
    "restore": LazyCommand(f"{_RECOVERY}:restore", "Restore a federation from a backup.", _RESTORE),
    "recover": LazyCommand(
        f"{_RECOVERY}:recover",
        "Compare a restored or empty store with the members, and resume writing to them.",
        _RESTORE,
    ),
}


_NAMED = ("backup", "destroy", "grafana", "init", "kubeconfig", "restore", "status", "stop", "ui", "upgrade")
"""The commands whose first argument is the federation."""


class _Commands(LazyGroup):
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if args and args[0] in _NAMED and not ctx.resilient_parsing:
            name, rest = split_federation(args[1:])
            args = [args[0], name, *rest] if name else args
        return super().parse_args(ctx, args)


@click.group(
    cls=_Commands, lazy=COMMANDS, context_settings={"help_option_names": ["-h", "--help"]}, no_args_is_help=True
)
@click.version_option(VERSION, prog_name="federate")
def federate() -> None:
    """
    Manage multiple clusters through one API, with DNS failover.

    If this machine has several federations, select one with --federation NAME.
    """
