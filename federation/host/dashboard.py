"""Credentials for the dashboard: a ServiceAccount that can read only the resources that the dashboard shows."""

from dataclasses import dataclass

from cluster.api import resources
from cluster.api.problems import kinds as problems
from cluster.client.service_accounts import account_with_role, issue_token
from cluster.data.applications.carrying.table import LOCAL
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from federation.api.kinds import GROUP, SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS
from federation.errors import UnreachableError
from federation.host.control_plane import client
from federation.host.home import Home

ACCOUNT = "board"
ROLE = "federation:board"


@dataclass(frozen=True, slots=True, repr=False)
class DashboardAccess:
    """The dashboard URL and token. Must not be logged."""

    url: str
    token: str
    expires: str
    """RFC 3339."""
    other_urls: tuple[str, ...]
    """Those of the federation's other hosts. `url` is that of a host that has just responded."""


async def login(home: Home, hours: int) -> DashboardAccess:
    """Create the ServiceAccount if necessary and issue a token for it. Raises FederateError."""
    home.require()
    try:
        async with client(home) as api:
            for resource, obj in _objects():
                await api.apply(resource, obj, field_manager="federate")
            status = await issue_token(api, SYSTEM_NAMESPACE, ACCOUNT, hours * 3600)
            servers = dict.fromkeys((api.server, *api.config.servers))
    except (ApiError, TimeoutError) as error:
        raise UnreachableError(
            f"cannot create a dashboard token for federation {home.name}",
            why=str(error),
            next_step=f"Run `federate init {home.name}` to restart failed services.",
        ) from error
    first, *others = (f"{server}/board/" for server in servers)
    return DashboardAccess(first, status["token"], status["expirationTimestamp"], tuple(others))


def _objects() -> list[tuple[resources.Resource, Object]]:
    """Return the dashboard's ServiceAccount and RBAC objects, labelled so that they are not propagated."""
    reads = ["get", "list", "watch"]
    shown = [
        "placements",
        "clusterplacements",
        "dnsrecordsets",
        "dnspolicies",
        "clusterdnspolicies",
        "protectedapplications",
        "dataoperations",
    ]
    rules = [
        {"apiGroups": [CLUSTERS.group], "resources": [CLUSTERS.plural], "verbs": reads},
        {"apiGroups": [GROUP], "resources": shown, "verbs": reads},
        {"apiGroups": [""], "resources": ["pods", "services", "namespaces"], "verbs": reads},
        {"apiGroups": ["networking.k8s.io"], "resources": ["ingresses"], "verbs": ["get"]},
        {"apiGroups": ["gateway.networking.k8s.io"], "resources": ["httproutes"], "verbs": ["get"]},
        {"apiGroups": [problems.GROUP], "resources": ["*"], "verbs": reads},
    ]
    return account_with_role(SYSTEM_NAMESPACE, ACCOUNT, ROLE, rules, {LOCAL: "true"})
