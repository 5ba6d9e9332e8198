"""
The `federate` command line: parses arguments, runs one action and returns an exit code (frame.py).

Commands are imported on first use. Add a row to `COMMANDS` for each new command.
"""

import click

from cluster.cli_support.lazy_commands import LazyCommand, LazyGroup
from cluster.version import VERSION

_CONTROL_PLANE, _MEMBERS, _OBJECTS = (f"federation.cli.{module}" for module in ("control_plane", "members", "objects"))
_RECOVERY = "federation.cli.recovery"
COMMANDS = {
    "init": LazyCommand(f"{_CONTROL_PLANE}:init", "Create a federation control plane, or restart failed services."),
    "status": LazyCommand(f"{_CONTROL_PLANE}:status", "Show the status of member clusters, placements and DNS."),
    "notify": LazyCommand("federation.cli.notify:notify", "Test the receivers of the federation's notifications."),
    "kubeconfig": LazyCommand("federation.cli.kubeconfig:kubeconfig", "Print the administrator's kubeconfig."),
    "board": LazyCommand(f"{_CONTROL_PLANE}:board", "Print the dashboard URL and a read-only token."),
    "grafana": LazyCommand(
        "federation.cli.grafana:grafana", "Write a Grafana data source and dashboards for all member clusters."
    ),
    "stop": LazyCommand(f"{_CONTROL_PLANE}:stop", "Stop the federation's services."),
    "backup": LazyCommand(f"{_RECOVERY}:backup", "Back up a federation while it runs."),
    "restore": LazyCommand(f"{_RECOVERY}:restore", "Restore a federation from a backup."),
    "recover": LazyCommand(
        f"{_RECOVERY}:recover", "Compare a restored or empty store with the members, and resume writing to them."
    ),
    "upgrade": LazyCommand(
        "federation.cli.upgrade:upgrade", "Back up a federation and upgrade it to the installed version of Hanse."
    ),
    "destroy": LazyCommand(f"{_CONTROL_PLANE}:destroy", "Delete a federation and its data."),
    "join": LazyCommand(f"{_MEMBERS}:join", "Register a member cluster."),
    "cordon": LazyCommand(f"{_MEMBERS}:cordon", "Mark a member cluster as unschedulable."),
    "uncordon": LazyCommand(f"{_MEMBERS}:uncordon", "Mark a member cluster as schedulable."),
    "taint": LazyCommand(f"{_MEMBERS}:taint", "Add or remove taints on a member cluster."),
    "confirm-lost": LazyCommand(
        "federation.cli.confirm_lost:confirm_lost", "Confirm that unreachable members are down, so that they fail over."
    ),
    "leave": LazyCommand(f"{_MEMBERS}:leave", "Unregister a member cluster."),
    "get": LazyCommand(f"{_OBJECTS}:get", "List objects of a KIND across member clusters."),
    "migrate": LazyCommand(f"{_OBJECTS}:migrate", "Promote objects to the federation, or move them between clusters."),
    "rebalance": LazyCommand(f"{_OBJECTS}:rebalance", "Reschedule objects by their policies and current capacity."),
    "data": LazyCommand(
        "federation.cli.data:data", "Restore an application's data, or choose the copy that is current."
    ),
    "retained": LazyCommand(
        "federation.cli.retained:retained", "List or delete the data that the federation retained in member clusters."
    ),
    "dns": LazyCommand("federation.cli.dns:dns", "Inspect the federation's DNS records and delegate its zone."),
    "service-gateway": LazyCommand(
        "federation.cli.service_gateway:service_gateway", "Carry exported Services between members over mutual TLS."
    ),
    "token": LazyCommand("federation.cli.token:token", "Manage bootstrap tokens for pull-mode agents."),
}


@click.group(
    cls=LazyGroup, lazy=COMMANDS, context_settings={"help_option_names": ["-h", "--help"]}, no_args_is_help=True
)
@click.version_option(VERSION, prog_name="federate")
def federate() -> None:
    """Manage multiple clusters through one API, with DNS failover."""
