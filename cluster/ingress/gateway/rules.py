"""A translated route rule, independent of the listeners that the route attaches to."""

from dataclasses import dataclass

from cluster.ingress.gateway.backends import RESOLVED
from cluster.ingress.gateway.conditions import Condition
from cluster.ingress.options import DEFAULT_OPTIONS, Options
from cluster.ingress.routes import Filter, Match, Share


@dataclass(frozen=True, slots=True)
class Rule:
    matches: tuple[Match, ...]
    shares: tuple[Share, ...]
    filters: tuple[Filter, ...] = ()
    options: Options = DEFAULT_OPTIONS
    resolved: Condition = RESOLVED
    error: str = ""
    """Why the rule is invalid. Its requests get an error response and do not fall through to another rule."""
