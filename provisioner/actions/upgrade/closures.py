"""
Find what the new release closes because it cannot enforce a restriction of its clients. Pure.

These get no exception, because it would leave them open to everyone. Only their owner can choose.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from cluster.controller_manager.cloud.restrictions import unenforceable_restriction
from cluster.machinery.objects import Object, key_of
from provisioner.actions.denied_ingresses import Denied


class Closure(NamedTuple):
    name: str
    reason: str
    remedy: str


def closed_ingresses(denied: Iterable[Denied]) -> Iterator[Closure]:
    for entry in denied:
        remedy = f"To serve it without that restriction, run `{entry.command}`"
        yield Closure(f"{entry.kind} {entry.namespace}/{entry.name}", ", ".join(map(str, entry.denials)), remedy)


def closed_load_balancers(cloud: str, services: Iterable[Object]) -> Iterator[Closure]:
    """Yield the Services whose existing load balancer in this cloud would lose its listeners."""
    for service in services:
        exists = (service["status"].get("loadBalancer") or {}).get("ingress")
        if exists and (reason := unenforceable_restriction(cloud, service)):
            yield Closure(f"Service {key_of(service)}", reason, "To serve it, replace or remove that setting")
