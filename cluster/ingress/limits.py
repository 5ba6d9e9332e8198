"""
Limits on the work that one object or one namespace can cause. docs/applications/ingress-tenancy.md lists them. No I/O.
"""

from dataclasses import dataclass, field

MAX_PATH_BYTES = 4096
"""The longest path of a route."""
MAX_REQUEST_PATH_BYTES = 8192
MAX_REGEX_STEPS = 20_000
"""PCRE's match limit: an expression that needs more steps for a request does not match."""
BYTES_PER_ROUTE = 1024
"""Every route repeats its annotations or filters, so it counts once more for each this many bytes of them."""
MAX_MESSAGE_LENGTH = 400
MAX_PROBLEMS = 20
"""The most problems that are reported for one object."""
MAX_GATEWAY_PORTS = 500
"""The most Gateway ports in one namespace."""
MAX_EXTERNAL_NAMES = 100
"""The most backends of type ExternalName in one namespace."""
MAX_EXTERNAL_ADDRESSES = 32
"""The most addresses of one external name that are used."""


@dataclass(frozen=True, slots=True)
class Cost:
    routes: int = 0
    expressions: int = 0
    """Regular expressions that HAProxy evaluates one after another."""
    tls_hosts: int = 0
    hashing: int = 0
    """Estimated milliseconds to compute all password hashes, which HAProxy does on every reload."""

    def __add__(self, other: "Cost") -> "Cost":
        return Cost(
            self.routes + other.routes,
            self.expressions + other.expressions,
            self.tls_hosts + other.tls_hosts,
            self.hashing + other.hashing,
        )


NAMESPACE_LIMIT = Cost(routes=20_000, expressions=1000, tls_hosts=5000, hashing=5000)


def excess(cost: Cost) -> str:
    """Return which limit the cost exceeds, or an empty string."""
    for amount, limit, unit in (
        (cost.routes, NAMESPACE_LIMIT.routes, "routes"),
        (cost.expressions, NAMESPACE_LIMIT.expressions, "regular expressions"),
        (cost.tls_hosts, NAMESPACE_LIMIT.tls_hosts, "TLS hosts"),
        (cost.hashing, NAMESPACE_LIMIT.hashing, "ms of password hashing"),
    ):
        if amount > limit:
            return f"the namespace would have {amount} {unit}; the limit is {limit}"
    return ""


@dataclass(slots=True)
class Budgets:
    """The cost that each namespace has used. Charge objects from oldest to newest."""

    used: dict[str, Cost] = field(default_factory=dict)

    def charge(self, namespace: str, cost: Cost) -> str:
        """Add the cost and return an empty string, or return why it does not fit."""
        total = self.used.get(namespace, Cost()) + cost
        if not (problem := excess(total)):
            self.used[namespace] = total
        return problem


def shortened(message: str) -> str:
    """Shorten a message that quotes user input. The end, which gives the reason, is kept."""
    if len(message) <= MAX_MESSAGE_LENGTH:
        return message
    half = MAX_MESSAGE_LENGTH // 2 - 2
    return f"{message[:half]}...{message[-half:]}"
