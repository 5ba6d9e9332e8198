"""Translate TLSRoute and TCPRoute rules, which pass connections through without inspecting them."""

from cluster.ingress.gateway.backends import backends_of
from cluster.ingress.gateway.rules import Rule
from cluster.ingress.gateway.snapshot import Snapshot
from cluster.ingress.routes import Match
from cluster.machinery.objects import Object


def stream_rules(route: Object, snapshot: Snapshot) -> list[Rule]:
    """Translate only the first rule, because a connection has nothing that could select another."""
    return [
        Rule((Match(),), backends.shares, resolved=backends.resolved)
        for rule in (route["spec"].get("rules") or ())[:1]
        for backends in (backends_of(route, rule.get("backendRefs") or (), snapshot),)
    ]
