"""The command for the gateways that carry exported Services between members."""

import asyncio
import dataclasses

import click

from cluster.wording import format_columns
from federation.cli.frame import FEDERATION, JSON, print_json, report_errors
from federation.errors import WrongInputError
from federation.host import home as homes, service_gateways


@click.command("service-gateway")
@click.argument("clusters", nargs=-1, metavar="[CLUSTER...]")
@click.option("--disable", is_flag=True, help="Remove the gateway from these members, and keep it from starting.")
@click.option("--replicas", type=int, help="Number of gateway Pods (default: 2).")
@click.option(
    "--service-type",
    type=click.Choice(["NodePort", "LoadBalancer", "ClusterIP"]),
    help="Type of the gateway's Service (default: NodePort). Use ClusterIP for a member that only imports.",
)
@click.option("--port", type=int, help="Port that other members connect to, in the node port range (default: 30043).")
@click.option(
    "--address",
    "addresses",
    multiple=True,
    help="IP address or DNS name that other members connect to (default: the load balancer or the nodes); "
    "may be repeated. --address= restores the default.",
)
@click.option("--image", help="Agent image (default: the one preloaded on Hanse clusters). --image= restores it.")
@FEDERATION
@JSON
def service_gateway(
    clusters: tuple[str, ...],
    disable: bool,
    replicas: int | None,
    service_type: str | None,
    port: int | None,
    addresses: tuple[str, ...],
    image: str | None,
    federation: str | None,
    as_json: bool,
) -> None:
    """
    Carry exported Services between members over mutual TLS.

    A gateway starts by itself when an exported Service needs it. This command starts it in these members, or changes
    its settings. Options that are not given keep their values. Without a CLUSTER, it shows the state and the addresses
    of each member's gateway.
    """
    given = {"replicas": replicas, "serviceType": service_type, "port": port}
    settings: dict[str, object] = {name: value for name, value in given.items() if value is not None}
    if addresses:
        settings["addresses"] = [address.lower() for address in addresses if address] or None
    if image is not None:
        settings["image"] = image or None
    if not clusters and (disable or settings):
        raise click.UsageError("Missing argument 'CLUSTER...'.")
    if disable and settings:
        raise click.UsageError("The gateway's settings apply only when you enable it.")
    with report_errors(as_json):
        if not clusters:
            _print_states(homes.select_home(federation), as_json)
            return
        if settings.get("addresses") and len(clusters) > 1:
            raise WrongInputError(
                "nothing was changed", why="members cannot share an --address", next_step="Name one member at a time."
            )
        asyncio.run(service_gateways.configure(homes.select_home(federation), clusters, None if disable else settings))
        _print_change(clusters, as_json, enabled=not disable)


def _print_change(clusters: tuple[str, ...], as_json: bool, *, enabled: bool) -> None:
    if as_json:
        print_json({"clusters": clusters, "enabled": enabled})
        return
    click.echo(f"The Service gateway is {'enabled' if enabled else 'disabled'} in {', '.join(clusters)}.")
    click.echo("Check the progress with `federate service-gateway`.")


def _print_states(home: homes.Home, as_json: bool) -> None:
    states = asyncio.run(service_gateways.states(home))
    if as_json:
        print_json({"gateways": [dataclasses.asdict(state) for state in states]})
        return
    rows = [(state.cluster, state.reason, state.message) for state in states]
    for line in format_columns([("CLUSTER", "STATE", "MESSAGE"), *rows]):
        click.echo(line)
