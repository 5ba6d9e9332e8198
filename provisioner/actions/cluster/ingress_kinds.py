"""Wait for the kinds that the masters define once Ingress is enabled, so that `kubectl apply` can use them."""

from cluster.api.acme.kinds import CLUSTER_GROUP, certificates_in, issuers_in
from cluster.api.gateway_api import kinds as gateway_kinds
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import ApiError
from inventory.model import Role
from provisioner.polling import still_pending
from provisioner.run import Run

TIMEOUT = 60.0  # seconds; the addon manager looks for new manifests every five


async def wait_for_ingress_kinds(run: Run, client: ApiClient) -> None:
    """A timeout is only a warning, because the operator may have disabled the controllers that define them."""
    masters = run.spec.with_role(Role.CONTROL_PLANE)
    pending = [*gateway_kinds.ALL, issuers_in(CLUSTER_GROUP), certificates_in(CLUSTER_GROUP)]

    async def first_unserved() -> str:
        while pending:
            try:
                await client.list(pending[0], limit=1)
            except ApiError as error:
                return f"the API server does not serve {pending[0].kind} yet: {error}"
            del pending[0]
        return ""

    if why := await still_pending(first_unserved, TIMEOUT, hosts=run.waited_on(*masters)):
        run.progress.line(f"warning: {why}. Read `journalctl -u kube-controller-manager` on the masters.")
