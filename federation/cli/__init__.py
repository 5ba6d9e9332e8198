"""
`federate …`: arguments in, one action out, an exit code (frame.py). No decisions.

A command is imported when it is called. Whoever adds one adds a row here.
"""

import click

from cluster.cli_support.lazy_commands import LazyCommand, LazyGroup

_CONTROL_PLANE, _MEMBERS, _OBJECTS = (f"federation.cli.{module}" for module in ("control_plane", "members", "objects"))
COMMANDS = {
    "init": LazyCommand(f"{_CONTROL_PLANE}:init", "Make a federation's control plane, or bring back what died."),
    "status": LazyCommand(f"{_CONTROL_PLANE}:status", "Members, what is placed on them, and DNS."),
    "kubeconfig": LazyCommand(f"{_CONTROL_PLANE}:kubeconfig", "Print the administrator's kubeconfig."),
    "board": LazyCommand(f"{_CONTROL_PLANE}:board", "The federation's web page, and a token that may only read it."),
    "grafana": LazyCommand(
        "federation.cli.grafana:grafana", "Write a data source and boards of all members for a Grafana of yours."
    ),
    "stop": LazyCommand(f"{_CONTROL_PLANE}:stop", "Stop a federation's services, here or on its hosts."),
    "destroy": LazyCommand(f"{_CONTROL_PLANE}:destroy", "Remove a federation, here and on its hosts."),
    "join": LazyCommand(f"{_MEMBERS}:join", "Make a cluster a member."),
    "cordon": LazyCommand(f"{_MEMBERS}:cordon", "Place nothing new on a cluster."),
    "uncordon": LazyCommand(f"{_MEMBERS}:uncordon", "Let a cluster be chosen again."),
    "taint": LazyCommand(f"{_MEMBERS}:taint", "Put taints on a cluster, or take them away (a dash behind)."),
    "leave": LazyCommand(f"{_MEMBERS}:leave", "Let a cluster go."),
    "get": LazyCommand(f"{_OBJECTS}:get", "What the members have: objects of a KIND across clusters."),
    "migrate": LazyCommand(f"{_OBJECTS}:migrate", "Bring a cluster's objects in, and move them to another cluster."),
    "rebalance": LazyCommand(
        f"{_OBJECTS}:rebalance", "Place objects anew, by their policies and the room there is now."
    ),
    "dns": LazyCommand("federation.cli.dns:dns", "What the federation's names answer."),
    "token": LazyCommand("federation.cli.token:token", "Tokens by which agents come in: each is good for one cluster."),
}


@click.group(
    cls=LazyGroup, lazy=COMMANDS, context_settings={"help_option_names": ["-h", "--help"]}, no_args_is_help=True
)
@click.version_option(package_name="hanse", prog_name="federate")
def federate() -> None:
    """Federate clusters behind one API, with DNS that follows what works."""
