"""How the inventory's setting `proxy` reaches Pods, and a federation's connections to its members. No I/O."""

import base64
from collections.abc import Mapping, Sequence
from typing import Any

from cluster.net.proxy_environment import proxy_for

SECRET = "hanse-proxy"  # noqa: S105 - its name
"""Its keys are the environment variables."""
FOR_SYSTEM, FOR_TENANTS = "kube-system", "kube-public"
"""The namespaces of that Secret. Every user can read the second one, which lacks the hosts' credentials."""
FOR_MEMBERS = "HANSE_PROXY_FOR_MEMBERS"
"""Set on a federation's hosts. Elsewhere, the environment's proxy is not meant for the federation's members."""


def variables_in(secret: Mapping[str, Any]) -> dict[str, str]:
    data = secret.get("data") or {}
    names = ("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")
    return {name: base64.b64decode(data[name]).decode(errors="replace") for name in names if name in data}


def member_proxy(servers: Sequence[str], environment: Mapping[str, str]) -> str:
    """Return the proxy through which a federation reaches a member's API servers, or an empty string."""
    return proxy_for(servers[0], environment) if servers and environment.get(FOR_MEMBERS) else ""


def is_hosts_proxy(proxy: str, environment: Mapping[str, str]) -> bool:
    return bool(environment.get(FOR_MEMBERS)) and proxy == environment.get("HTTPS_PROXY")
