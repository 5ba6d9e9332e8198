"""Verify that hosts are really down before removing them without contact, as with `--dead`."""

import asyncio
from collections.abc import Sequence

from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ApiError
from inventory.model import HostSpec
from provisioner.errors import HostUnreachableError, InventoryError, ProvisionError
from provisioner.execution.fan_out import for_each
from provisioner.machines.base import MachineState
from provisioner.operations.node_reports import still_reporting
from provisioner.run import Run
from provisioner.transports.login import AuthenticationFailedError, HostKeyError, NoLoginError
from provisioner.transports.ssh import connect

DEAD_OPTION_ADVICE = (
    "Without it, Pods are evicted first. If a host is too unhealthy for that, power it off and run this again."
)
WITHOUT_OPTION_ADVICE = (
    "Members on reachable hosts are re-created by the restore. To exclude a host anyway, power it off and "
    "run this again."
)


async def require_dead(
    run: Run, hosts: Sequence[HostSpec], *, option: str = "--dead", next_step: str = DEAD_OPTION_ADVICE
) -> None:
    """
    Require that none of the hosts responds.

    Args:
        run: Provides the connection settings.
        hosts: The hosts declared dead.
        option: The option that declared them dead.
        next_step: The advice to give if one responds.

    Raises:
        InventoryError: A host responds in any way, or its kubelet still reports to the API.
        HostUnreachableError: A key or bastion problem prevents contacting a host.
    """
    message = await login_responses(run, hosts)
    unresponsive = [name for name in message if not message[name]]
    message |= dict.fromkeys(
        await _reporting_nodes(run, unresponsive), "it does not respond to SSH, but its kubelet reports to the API"
    )
    if alive := [name for name in message if message[name]]:
        raise InventoryError(
            f"{' and '.join(alive)} {'is' if len(alive) == 1 else 'are'} still up, so {option} is not allowed",
            why="; ".join(message[name] for name in alive),
            next_step=next_step,
        )


async def login_responses(run: Run, hosts: Sequence[HostSpec]) -> dict[str, str]:
    """
    Try to log in to each host and return its response by name, or "" if there is none. Skips stopped machines.

    Raises HostUnreachableError if a key or bastion problem prevents contacting a host.
    """
    if run.spec.provider.makes_machines:  # the provider knows the machines' state
        states = await asyncio.to_thread(run.provider.observe, hosts)
        hosts = [host for host in hosts if states[host.name] is MachineState.RUNNING]
    return dict(await for_each(hosts, lambda host: _login_response(run, host)))


async def _reporting_nodes(run: Run, names: Sequence[str]) -> set[str]:
    """Return the named Nodes that still report to the API; empty if there is no API."""
    path = run.home.path / "admin.conf"
    if not names or not path.exists():
        return set()
    async with ApiClient.from_kubeconfig(str(path), user_agent="provision") as client:
        try:
            return await still_reporting(client, names)
        except ApiError:
            return set()


async def _login_response(run: Run, host: HostSpec) -> str:
    """Try to log in to a host and describe its response, or return "" if there is none."""
    try:
        await (await connect(host, run.access)).close()
    except HostUnreachableError as error:
        if not error.was_contacted:
            raise
        responses = isinstance(error, (AuthenticationFailedError, HostKeyError, NoLoginError))
        return f"{error.what} ({error.why})" if responses else ""
    except ProvisionError as error:  # e.g. missing Python, which only a running host can report
        return f"{error.what} ({error.why})"
    return "SSH login succeeds"
