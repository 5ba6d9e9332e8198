"""The `provision notify` commands."""

import click

from cluster.cli_support.notification_test import request_test, result_lines
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ApiError
from provisioner.cli.frame import JSON, run_to_end, working_on
from provisioner.errors import HostUnreachableError, ProvisionError
from provisioner.state import ClusterHome


@click.group()
def notify() -> None:
    """Test the receivers of a cluster's alerts."""


@notify.command()
@click.argument("name", default="dev")
@JSON
def test(name: str, as_json: bool) -> None:
    """Make the cluster send a test message to each receiver. Exits with 1 if one does not accept it."""
    with working_on(name, as_json, changes=False) as work:
        errors = run_to_end(_request(work.home))
        receivers = [{"name": receiver, "error": error} for receiver, error in errors.items()]
        work.print_result("\n".join(result_lines(errors)), receivers=receivers)
    if any(errors.values()):
        raise click.exceptions.Exit(1)


async def _request(home: ClusterHome) -> dict[str, str]:
    try:
        async with ApiClient.from_kubeconfig(home.kubeconfig) as api:
            return await request_test(api, "kube-system", ProvisionError)
    except (ApiError, TimeoutError) as error:
        raise HostUnreachableError(
            f"cannot request a test message from cluster {home.name}",
            why=str(error) or "the request timed out",
            next_step=f"`provision status {home.name}` shows which API servers are reachable.",
        ) from error
