"""
The `provision` command line: parses arguments and calls one action. Exit codes are documented in `frame`.

Commands are imported lazily. Register each new command in `COMMANDS`.
"""

import os

import click

from cluster.cli_support.lazy_commands import LazyCommand, LazyGroup
from cluster.cli_support.operator_files import run_command
from cluster.process.environment import set_up_process
from cluster.version import VERSION

_CA_FILE = "SSL_CERT_FILE"
_CLUSTER = "provisioner.cli.cluster"
COMMANDS = {
    "cluster": LazyCommand(f"{_CLUSTER}:cluster", "Create a cluster, or reconcile it with its inventory."),
    "preflight": LazyCommand(f"{_CLUSTER}:preflight", "Check that hosts meet the requirements of a cluster."),
    "status": LazyCommand(
        "provisioner.cli.status.command:status", "Show machines, etcd members, API servers, nodes and certificates."
    ),
    "inventory": LazyCommand(
        f"{_CLUSTER}:print_inventory", "Print the cluster's inventory with all values that are in effect."
    ),
    "verify": LazyCommand(
        "provisioner.cli.verify.command:verify",
        "Run a smoke test: deploy a workload on two nodes, check it, and delete it.",
    ),
    "kubeconfig": LazyCommand(f"{_CLUSTER}:print_kubeconfig", "Print the cluster's kubeconfig."),
    "ui": LazyCommand(
        f"{_CLUSTER}:print_ui",
        "Print the web UI's URL, a login token, and how to trust its certificate.",
    ),
    "grafana": LazyCommand(
        "provisioner.cli.grafana:grafana", "Write a data source and dashboards for your own Grafana."
    ),
    "notify": LazyCommand("provisioner.cli.status.notify:notify", "Test the receivers of a cluster's alerts."),
    "destroy": LazyCommand(f"{_CLUSTER}:destroy", "Destroy a cluster and the resources that were created for it."),
    "nodes": LazyCommand("provisioner.cli.nodes:nodes", "Add, remove and replace hosts."),
    "pools": LazyCommand("provisioner.cli.pools:pools", "Manage node pools: sets of identical workers."),
    "images": LazyCommand("provisioner.cli.images:images", "Put container images on the nodes without a registry."),
    "machines": LazyCommand("provisioner.cli.machines:machines", "Power local machines off and on."),
    "etcd": LazyCommand("provisioner.cli.etcd:etcd", "Manage etcd: health, backup (snapshots) and restore."),
    "backup": LazyCommand("provisioner.cli.backup.commands:backup", "Back up and restore applications and their data."),
    "certs": LazyCommand("provisioner.cli.certs:certs", "Show certificate expiry and rotate certificates."),
    "secrets": LazyCommand("provisioner.cli.secrets:secrets", "Show and rotate the keys that encrypt Secrets at rest."),
    "state": LazyCommand("provisioner.cli.state:state", "Export, import or share a cluster's state and keys."),
    "adopt": LazyCommand("provisioner.cli.state:adopt", "Rebuild a lost state from a running cluster's hosts."),
    "upgrade": LazyCommand("provisioner.cli.upgrade:upgrade", "Upgrade hosts to another release in a rolling update."),
    "bundle": LazyCommand("provisioner.cli.upgrade:bundle", "Export or import a release for air-gapped hosts."),
    "os-update": LazyCommand("provisioner.cli.os_update:os_update", "Update the OS packages on every host."),
    "diagnose": LazyCommand(
        "provisioner.cli.diagnose:diagnose",
        "Collect logs, status and objects into a support bundle, with secrets redacted.",
    ),
    "report": LazyCommand("provisioner.cli.report:report", "Write an HTML report of recent runs, per host."),
    "runbook": LazyCommand("provisioner.cli.runbook:runbook", "List, show and run troubleshooting runbooks."),
    "federation": LazyCommand(
        "provisioner.cli.federation:federation",
        "Manage the hosts of a federation's control plane; `federate` manages the rest.",
    ),
    "schema": LazyCommand("provisioner.cli.schema:schema", "Print the JSON Schema of an inventory file."),
}


class _Commands(LazyGroup):
    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """
        Import a command while the system's CA certificates are hidden.

        aiohttp parses them twice when it is imported, which takes 0.2 s. That is only for its default TLS context,
        and `provision` always passes its own.
        """
        hidden = os.environ.get(_CA_FILE)
        os.environ[_CA_FILE] = os.devnull
        try:
            return super().get_command(ctx, cmd_name)
        finally:
            del os.environ[_CA_FILE]
            os.environ.update({} if hidden is None else {_CA_FILE: hidden})


@click.group(cls=_Commands, lazy=COMMANDS, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(VERSION, prog_name="provision")
def provision() -> None:
    """Provision and maintain Kubernetes clusters on machines reachable over SSH."""


def main() -> None:
    """Run the `provision` command."""
    set_up_process()
    run_command(lambda: provision(prog_name="provision"))
