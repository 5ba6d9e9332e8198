"""Verify that hosts are really down before removing them without contact, as with `--dead`."""

import asyncio
from collections.abc import Sequence

from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ApiError
from inventory.model import HostSpec
from provisioner.errors import HostUnreachableError, InventoryError, ProvisionError
from provisioner.execution.fan_out import for_each
from provisioner.facts import ownership
from provisioner.facts.host_facts import HostFacts
from provisioner.machines.base import MachineState
from provisioner.operations.node_reports import still_reporting
from provisioner.phases.configure_hosts import read_recorded
from provisioner.run import Run
from provisioner.transports.base import Transport
from provisioner.transports.login import AuthenticationFailedError, HostKeyError, NoLoginError
from provisioner.transports.ssh import connect

DEAD_OPTION_ADVICE = (
    "Without it, Pods are evicted first. If a host is too unhealthy for that, power it off and run this again."
)
WITHOUT_OPTION_ADVICE = (
    "Members on reachable hosts are re-created by the restore. To exclude a host anyway, power it off and "
    "run this again."
)
_IF_REINSTALLED = "if it was reinstalled, pin its key with `provision nodes accept-key`"


async def require_dead(
    run: Run, hosts: Sequence[HostSpec], *, option: str = "--dead", next_step: str = DEAD_OPTION_ADVICE
) -> None:
    """
    Require that none of the hosts responds. A machine that was reinstalled is no longer the host.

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


async def require_silent_kubelets(run: Run, names: Sequence[str]) -> None:
    """Raise InventoryError if the kubelet of an earlier installation of these hosts still reports to the API."""
    if reporting := sorted(await _reporting_nodes(run, names)):
        raise InventoryError(
            f"an earlier installation of {', '.join(reporting)} is still up",
            why="its kubelet reports to the API",
            next_step="Power off the machine that has the old disk, then run again.",
        )


def was_installed(run: Run, host: HostSpec) -> bool:
    """Return whether this is an existing host on which Hanse was installed, so that it is a new one if it is empty."""
    return not run.spec.provider.makes_machines and host.name in read_recorded(run.home)


def lacks_installation(facts: HostFacts) -> bool:
    """A host that has lost only some of its files is repaired, not replaced."""
    return not facts.files_hash and not facts.release


def was_reinstalled(run: Run, host: HostSpec) -> bool:
    """Return whether the facts show that a host of the running cluster has lost its installation."""
    is_empty_now = host.name in run.facts and lacks_installation(run.facts_of(host))
    return is_empty_now and run.spec.quorum_formed and was_installed(run, host)


async def is_empty(transport: Transport) -> bool:
    """Return whether Hanse is not installed on the host. Raises ProvisionError if that cannot be determined."""
    result = await transport.run(["sh", "-c", ownership.SCRIPT, "sh", ""])
    output = result.checked("cannot inspect the host", "Correct the cause, then run again.", transport.host)
    identity = ownership.parse_identity(output)
    return not identity.installed and not identity.certificates


async def login_responses(run: Run, hosts: Sequence[HostSpec], *, with_other_key: bool = True) -> dict[str, str]:
    """
    Try to log in to each host and return its response by name, or "" if there is none. Skips stopped machines.

    A response with another key than the pinned one counts only `with_other_key`.
    Raises HostUnreachableError if a key or bastion problem prevents contacting a host.
    """
    if run.spec.provider.makes_machines:  # the provider knows the machines' state
        states = await asyncio.to_thread(run.provider.observe, hosts)
        hosts = [host for host in hosts if states[host.name] is MachineState.RUNNING]
    return dict(await for_each(hosts, lambda host: _login_response(run, host, with_other_key=with_other_key)))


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


async def _login_response(run: Run, host: HostSpec, *, with_other_key: bool) -> str:
    """Try to log in to a host and describe its response, or return "" if there is none."""
    try:
        transport = await connect(host, run.access)
        try:
            if was_installed(run, host) and await is_empty(transport):
                return ""
        finally:
            await transport.close()
    except HostKeyError as error:
        if not error.was_contacted:
            raise
        return f"{error.what} ({error.why}); {_IF_REINSTALLED}" if with_other_key else ""
    except HostUnreachableError as error:
        if not error.was_contacted:
            raise
        responses = isinstance(error, (AuthenticationFailedError, NoLoginError))
        return f"{error.what} ({error.why})" if responses else ""
    except ProvisionError as error:  # e.g. missing Python, which only a running host can report
        return f"{error.what} ({error.why})"
    return "SSH login succeeds"
