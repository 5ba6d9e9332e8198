"""
Find what the new release closes because it cannot enforce a restriction of its clients. Pure.

These get no exception, because it would leave them open to everyone. Only their owner can choose.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from cluster.controller_manager.cloud import balancer_annotations, hetzner_annotations
from cluster.controller_manager.cloud.provider import UnenforceableError
from cluster.machinery.objects import Object, key_of
from provisioner.actions.denied_ingresses import Denied

_READERS = {"aws": balancer_annotations.read_balancer, "hetzner": hetzner_annotations.read_balancer}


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
        if balancer_annotations.is_wanted(service) and (service["status"].get("loadBalancer") or {}).get("ingress"):
            try:
                _READERS[cloud](service, ())
            except UnenforceableError as error:
                yield Closure(f"Service {key_of(service)}", str(error), "To serve it, replace or remove that setting")
            except ValueError:  # the controller reports that, and leaves the load balancer as it is
                continue
