"""
The timeout of a request: the server's `--request-timeout`, or the client's `timeout` if that is shorter.

Source: k8s.io/apiserver, pkg/endpoints/filters/request_deadline.go.
"""

from cluster.apiserver.router import Route
from cluster.durations import go_nanoseconds
from cluster.machinery.status_errors import BadRequest


def seconds_allowed(route: Route, longest: float) -> float:
    """Return the timeout in seconds; values out of range mean `longest`. Raises BadRequest for an invalid duration."""
    text = route.query.get("timeout", "")
    if not text:
        return longest
    try:
        wanted = go_nanoseconds(text) / 1e9
    except ValueError as error:
        raise BadRequest(f"invalid timeout specified in the request URL - {error}") from None
    return wanted if 0 < wanted < longest else longest
