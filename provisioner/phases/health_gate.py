"""The health gate between hosts in a rolling change: wait until a host's services are serving again."""

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ApiError
from inventory.model import HostSpec, PodNetwork, Role
from provisioner.errors import ProvisionError
from provisioner.operations import etcd, federation_probe, smoke
from provisioner.operations.api_probe import operator_tls, wait_ready
from provisioner.phases.join_nodes import not_ready
from provisioner.polling import still_pending
from provisioner.run import Run

READY_TIMEOUT = 60.0  # seconds


async def wait_serving(run: Run, client: ApiClient, host: HostSpec) -> None:
    """
    Wait until the host's services are healthy, depending on its roles.

    Checks the etcd member, the apiserver, the Node with a smoke test Pod, and a federation's controller manager and
    name server.

    Raises:
        ProvisionError: A check timed out.
    """
    if host.has(Role.ETCD):
        await etcd.wait_healthy(run.transport(host))
    await wait_api(run, host)
    if host.has(Role.FEDERATION):
        await _wait_federation(run, host)
    if host.has(Role.NODE):
        await _wait_node(run, client, host)
        if not await _awaits_cni_plugin(run, client, host):
            await smoke.run_pod(client, host.name)


async def _awaits_cni_plugin(run: Run, client: ApiClient, host: HostSpec) -> bool:
    """Return whether the node cannot run Pods until the operator installs a CNI plugin."""
    if run.spec.network.pod_network is not PodNetwork.NONE:
        return False
    return bool(not_ready(run.narrowed([host]).spec, [await client.get(resources.NODES, host.name)], strict=True))


async def wait_api(run: Run, host: HostSpec) -> None:
    """Wait until the host's apiserver, if it has one, is ready, which requires etcd. Raises ProvisionError."""
    if host.serves_api:
        await wait_ready(host.api_url, operator_tls(run.home.pki), host.name)


async def _wait_federation(run: Run, host: HostSpec) -> None:
    zone = run.spec.federation.zone if run.spec.federation else ""

    async def pending_reason() -> str:
        message = await federation_probe.controller_manager_error(run.transport(host))
        return message or await federation_probe.name_server_error(host.address, zone)

    if why := await still_pending(pending_reason, READY_TIMEOUT):
        raise ProvisionError(
            f"the federation's services on this host are not ready after {READY_TIMEOUT:g} s",
            why=why,
            next_step="Read `journalctl -u federation-controller-manager -u federation-dns` on the host.",
            host=host.name,
        )


async def _wait_node(run: Run, client: ApiClient, host: HostSpec) -> None:
    spec = run.narrowed([host]).spec

    async def pending_reason() -> str:
        try:
            return not_ready(spec, [await client.get(resources.NODES, host.name)]).get(host.name, "")
        except ApiError as error:
            return str(error)

    if why := await still_pending(pending_reason, READY_TIMEOUT):
        raise ProvisionError(
            f"node {host.name} is not Ready after {READY_TIMEOUT:g} s",
            why=why,
            next_step="Read `journalctl -u kubelet` on the host.",
            host=host.name,
        )
