"""Lists and revokes agent bootstrap tokens for `federate token`. Token secrets are never returned."""

import base64
import binascii
import datetime as dt
from dataclasses import dataclass

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.clock import utc_now
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, NotFound
from federation.api.resources import CLUSTERS
from federation.errors import UnreachableError, WrongInputError
from federation.host.control_plane import client
from federation.host.home import Home
from federation.membership.agents import is_pull
from federation.membership.bootstrap_tokens import ID, LABEL, NAMESPACE, USED, is_expired, secret_name, token_cluster


@dataclass(frozen=True, slots=True)
class Token:
    """The non-secret attributes of a bootstrap token."""

    id: str
    cluster: str
    expires: str
    """RFC 3339. Empty if the expiry is unreadable, in which case the token counts as expired."""
    used: str
    """When an agent last obtained a certificate with the token. Empty if never."""
    state: str
    """`valid`, `expired`, or `orphaned` (its Cluster has left, so the token is unusable)."""


async def tokens(home: Home) -> list[Token]:
    """Return the tokens sorted by cluster, then by expiry. Raises FederateError."""
    home.require()
    now = utc_now()
    async with client(home) as federation:
        try:
            secrets = await federation.list(resources.SECRETS, namespace=NAMESPACE, label_selector=LABEL)
            clusters = (await federation.list(CLUSTERS)).get("items") or ()
        except ApiError as error:
            raise _unreachable(home, error) from error
    present = {(cluster["metadata"]["name"], cluster["metadata"]["uid"]) for cluster in clusters}
    shown = [_token_from_secret(secret, present, now) for secret in secrets.get("items") or ()]
    return sorted(shown, key=lambda token: (token.cluster, token.expires, token.id))


async def revoke(home: Home, token_or_cluster: str) -> list[str]:
    """
    Revoke a token by ID, or all tokens of a cluster by name, and return the revoked IDs.

    Agents keep their existing certificates. Raises FederateError.
    """
    known = await tokens(home)
    chosen = [token.id for token in known if token_or_cluster in (token.id, token.cluster)]
    if not chosen:
        raise WrongInputError(
            f"token {token_or_cluster} not found",
            why="it is neither a token ID nor a cluster that has tokens",
            next_step="List the tokens with `federate token list`.",
        )
    async with client(home) as federation:
        for token_id in chosen:
            await _delete(home, federation, token_id)
    return chosen


async def require_pull(home: Home, cluster: str) -> None:
    """Raise FederateError unless the cluster is a pull-mode member. Only those use tokens."""
    async with client(home) as federation:
        try:
            stored: Object | None = await federation.get(CLUSTERS, cluster)
        except NotFound:
            stored = None
        except ApiError as error:
            raise _unreachable(home, error) from error
    if stored is None or not is_pull(stored):
        raise WrongInputError(
            f"cannot create a token for cluster {cluster}",
            why="it is not a pull-mode member",
            next_step=f"Register it with `federate join {cluster} --pull`.",
        )


async def _delete(home: Home, federation: ApiClient, token_id: str) -> None:
    try:
        await federation.delete(resources.SECRETS, secret_name(token_id), namespace=NAMESPACE)
    except NotFound:
        return  # already deleted
    except ApiError as error:
        raise _unreachable(home, error) from error


def _token_from_secret(secret: Object, present: set[tuple[str, str]], now: dt.datetime) -> Token:
    annotations = secret["metadata"].get("annotations") or {}
    cluster, uid = token_cluster(secret)
    state = "orphaned" if (cluster, uid) not in present else "expired" if is_expired(secret, now) else "valid"
    used = str(annotations.get(USED) or "")
    return Token(_text(secret, ID), cluster, _text(secret, "expiration"), used, state)


def _text(secret: Object, field: str) -> str:
    try:
        return base64.b64decode((secret.get("data") or {}).get(field) or "", validate=True).decode()
    except (binascii.Error, ValueError):
        return ""


def _unreachable(home: Home, error: ApiError) -> UnreachableError:
    return UnreachableError(
        f"federation {home.name} is unreachable", why=str(error), next_step="Check `federate status`."
    )
