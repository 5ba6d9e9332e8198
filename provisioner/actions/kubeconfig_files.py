"""Write a cluster's kubeconfigs: `kubeconfig` for users, `admin.conf` for the provisioner, and the user's own file."""

from collections.abc import Sequence
from pathlib import Path

from cluster.process.atomic_file import write_atomically
from inventory.model import ClusterSpec
from provisioner import kubeconfig
from provisioner.actions import user_kubeconfigs
from provisioner.operations.api_probe import PATIENT_REQUEST_TIMEOUT, operator_tls, readiness
from provisioner.polling import still_pending
from provisioner.run import Run

SHARED_ADDRESS_TIMEOUT = 20.0  # seconds for a master to acquire the virtual IP; usually takes two


async def write_kubeconfig(run: Run) -> None:
    """Write the kubeconfig with the shared address if it is reachable, or else with a reachable master's address."""
    spec = run.spec
    server = spec.api_endpoint
    if not spec.control_plane.shared_address:
        server = await first_ready_server(spec.api_urls, run.home.pki)
    elif why := await _wait_ready(run, server):
        server = await first_ready_server(spec.api_urls, run.home.pki)
        run.progress.line(
            f"{_shared_address_kind(spec)} {spec.control_plane.shared_address} does not respond: {why}; using {server}"
        )
        run.progress.line(f"when it responds, run `{run.home.reconcile_command}` to point the kubeconfig to it")
    write_for(run, server)


def _shared_address_kind(spec: ClusterSpec) -> str:
    return "the load balancer" if spec.control_plane.load_balancer else "the virtual address"


async def ensure_reachable_server(run: Run) -> None:
    """
    If the kubeconfig names a master, point it to the shared address once that responds, or else to a reachable master.

    A new load balancer can take minutes to forward traffic, which is longer than `write_kubeconfig` waits.
    """
    spec, named = run.spec, named_server(run)
    shared = spec.control_plane.shared_address
    if (shared and named not in spec.api_urls) or (not shared and len(spec.api_urls) == 1):
        return
    if shared and not await readiness(spec.api_endpoint, operator_tls(run.home.pki)):
        server = spec.api_endpoint
    else:
        server = await first_ready_server([*([named] if named in spec.api_urls else []), *spec.api_urls], run.home.pki)
    if server != named:
        write_for(run, server)
        user_kubeconfigs.refresh_login(run.home)


def named_server(run: Run) -> str:
    """Return the server URL in the kubeconfig, or "" if there is none."""
    clusters = kubeconfig.read(run.home.kubeconfig).get("clusters")
    return str(clusters[0]["cluster"]["server"]) if clusters else ""


async def first_ready_server(servers: Sequence[str], pki: Path) -> str:
    """Return the first ready server. If none is ready, return the first, so that using it reports the actual error."""
    tls = operator_tls(pki)
    for server in servers[1:] and servers:
        if not await readiness(server, tls):
            return server
    return servers[0]


async def _wait_ready(run: Run, url: str) -> str:
    tls = operator_tls(run.home.pki)
    return await still_pending(
        lambda: readiness(url, tls, PATIENT_REQUEST_TIMEOUT), SHARED_ADDRESS_TIMEOUT, hosts=run.waited_on()
    )


def refresh_kubeconfig(run: Run) -> None:
    """Update the CAs and the operator's certificate in all kubeconfigs, keeping the servers."""
    write_for(run, named_server(run) or run.spec.api_endpoint)
    user_kubeconfigs.refresh_login(run.home)


def write_for(run: Run, server: str) -> None:
    """
    Write `kubeconfig` and `admin.conf`. The latter uses a master's own address, which works before the virtual IP does.
    """
    servers, name = run.spec.api_urls, kubeconfig.context_name(run.spec.name, run.spec.kind)
    private = [(host.api_url, host.private_api_url) for host in run.spec.masters if host.public_address]
    for path, first in ((run.home.kubeconfig, server), (run.home.path / "admin.conf", servers[0])):
        content = kubeconfig.to_bytes(kubeconfig.render(name, first, servers, run.home.pki, private))
        if not path.exists() or path.read_bytes() != content:
            write_atomically(path, content, mode=0o600)
