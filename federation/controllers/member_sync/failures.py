"""Classifies an API error from a member and decides how to handle the affected object. Pure."""

from dataclasses import dataclass

from cluster.client.controller import is_being_emptied
from cluster.machinery.status_errors import (
    ApiError,
    BadRequest,
    Conflict,
    Forbidden,
    NotFound,
    ServiceUnavailable,
    Timeout,
    TooManyRequests,
    Unauthorized,
    UnsupportedMediaType,
)
from federation.placement.assignments import FAILED, PENDING

REJECTED_RETRY_SECONDS = 300.0  # seconds before an unchanged object that the member rejected is retried
_UID_MISMATCH = "uid mismatch"
"""Prefix of the server's message when the object to update was deleted or replaced."""
FORBIDDEN_RETRY_SECONDS = 30.0  # seconds; short, because the permission may be granted soon


@dataclass(frozen=True, slots=True)
class Failure:
    state: str = ""
    """The state to report. If empty, nothing is reported and the sync retries."""
    message: str = ""
    after: float | None = None
    """Seconds until the next attempt. None uses the key's backoff."""
    unreachable: bool = False
    """The member is unreachable. Work pauses until it responds."""
    without_apply: bool = False
    """The member does not support server-side apply."""
    look: bool = False
    """The cached state of the object is stale."""
    lacks_namespace: bool = False
    lacks_kind: bool = False


def failure_of(error: ApiError) -> Failure:
    match error:
        case UnsupportedMediaType():
            return Failure(without_apply=True, after=0.0)
        case TooManyRequests():
            return Failure(after=0.0)  # the write budget delays the retry
        case ServiceUnavailable() | Timeout() if not _is_from_server(error):
            return Failure(PENDING, "the cluster is unreachable", unreachable=True)
        case NotFound() if _names_namespace(error):
            return Failure(PENDING, "its namespace does not exist yet", after=10.0, lacks_namespace=True)
        case NotFound():
            return Failure(PENDING, "the cluster does not serve this kind", after=10.0, lacks_kind=True)
        case Conflict() | BadRequest() if isinstance(error, Conflict) or error.message.startswith(_UID_MISMATCH):
            return Failure(look=True)
        case Forbidden() if is_being_emptied(error):
            return Failure(PENDING, "its namespace is being deleted in the cluster", after=2.0)
        case Forbidden() | Unauthorized():
            return Failure(FAILED, error.message, after=FORBIDDEN_RETRY_SECONDS)
        case _ if error.http_code >= 500:
            return Failure(FAILED, error.message)
        case _:
            return Failure(FAILED, error.message, after=REJECTED_RETRY_SECONDS)


def _is_from_server(error: ApiError) -> bool:
    """Return whether the error came from the server rather than from the network."""
    return error.details is not None or error.retry_after is not None


def _names_namespace(error: ApiError) -> bool:
    return (error.details or {}).get("kind") == "namespaces"
