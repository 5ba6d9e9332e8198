"""
Indents JSON for people: on request, and for curl, Wget and browsers. Scripts match on that layout.

Source: k8s.io/apiserver, pkg/endpoints/handlers/negotiation/negotiate.go.
"""

from collections.abc import Mapping

from cluster.machinery.go_compat.url_query import Query

_TOOLS = ("curl", "Wget")
_BROWSERS = "Mozilla/5.0"


def is_default_for(headers: Mapping[str, str]) -> bool:
    """Return whether this client gets indented JSON without asking. A browser does only if it will show the text."""
    agent = headers.get("User-Agent", "")
    return agent.startswith(_TOOLS) or (agent.startswith(_BROWSERS) and "text/html" in headers.get("Accept", ""))


def is_wanted(query: Query, headers: Mapping[str, str]) -> bool:
    return query.is_true("pretty") if query.text("pretty") else is_default_for(headers)


def indented(data: bytes) -> bytes:
    import msgspec  # few clients need it

    return msgspec.json.format(data, indent=2)
