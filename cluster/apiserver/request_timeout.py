"""
The timeout of a request: the server's `--request-timeout`, or the client's `timeout` if that is shorter.

Source: k8s.io/apiserver, pkg/endpoints/filters/request_deadline.go.
"""

from cluster.apiserver.configuration.durations import duration
from cluster.apiserver.router import Route
from cluster.machinery.field_errors import quoted
from cluster.machinery.status_errors import BadRequest


def seconds_allowed(route: Route, longest: float) -> float:
    """Return the timeout in seconds; values out of range mean `longest`. Raises BadRequest for an invalid duration."""
    text = route.query.get("timeout", "")
    if not text:
        return longest
    try:
        wanted = -duration(text[1:] or text) if text[0] == "-" else duration(text.removeprefix("+") or text)
    except ValueError:
        detail = f"time: {'missing unit in' if text[-1].isdigit() else 'invalid'} duration {quoted(text)}"
        raise BadRequest(f"invalid timeout specified in the request URL - {detail}") from None
    return wanted if 0 < wanted < longest else longest
