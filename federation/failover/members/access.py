"""The way in which failovers, moves, standbys and checks reach a member, in push or in pull mode."""

from cluster.backups.errors import BackupError
from cluster.client.informer import Informer
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Key
from cluster.machinery.status_errors import ApiError
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership.member_clients import MemberClients, MemberError, secret_name
from federation.membership.ownership.mark import hold_of

FAILURES = (ApiError, BackupError, MemberError, TimeoutError)
"""What work in a member raises when the member cannot be reached, or refuses."""
READ_TIMEOUT = 30.0  # seconds


def describe_failure(error: Exception) -> str:
    return str(error) or "a request timed out"


class Members:
    """The caller runs the informers, and closes the clients."""

    def __init__(self, clients: MemberClients, clusters: Informer, secrets: Informer) -> None:
        self._clients, self._clusters, self._secrets = clients, clusters, secrets

    def client(self, name: str) -> ApiClient:
        """Raises MemberError."""
        if (cluster := self._clusters.get(Key("", name))) is None:
            raise MemberError(f"cluster {name} is not a member")
        return self._clients.member(cluster, self._secrets.get(Key(SYSTEM_NAMESPACE, secret_name(cluster)))).client

    def why_read_only(self, name: str) -> str:
        if (cluster := self._clusters.get(Key("", name))) is None:
            return f"cluster {name} is not a member"
        return f"nothing is written to {name}: {hold['message']}" if (hold := hold_of(cluster)) else ""
