"""
Derive the selector for default topology spreading from a Pod's Services and controller. Pure.

It applies to Pods without their own topology spread constraints.
Source: kube-scheduler, framework/plugins/helper/spread.go.
"""

from collections.abc import Mapping

from cluster.machinery.labels import Selector, selector_of
from cluster.machinery.objects import Key, Object, key_of
from cluster.scheduler.pod_info import PodInfo

OWNERS: Mapping[str, str] = {"ReplicationController": "v1", "ReplicaSet": "apps/v1", "StatefulSet": "apps/v1"}
"""The kinds whose selectors count, with their apiVersion."""


class DefaultSelectors:
    def __init__(self) -> None:
        self._services: dict[str, dict[str, Mapping[str, str]]] = {}
        """Selectors by namespace and name."""
        self._owners: dict[tuple[str, Key], Selector] = {}
        self.version = 0
        """Incremented whenever a selector may have changed."""

    def set_service(self, service: Object) -> None:
        key, selector = key_of(service), (service.get("spec") or {}).get("selector") or {}
        services = self._services.setdefault(key.namespace, {})
        if services.get(key.name) != selector:
            services[key.name] = selector
            self.version += 1

    def remove_service(self, service: Object) -> None:
        key = key_of(service)
        services = self._services.get(key.namespace, {})
        if services.pop(key.name, None):
            self.version += 1
        if not services:
            self._services.pop(key.namespace, None)

    def set_owner(self, kind: str, owner: Object) -> None:
        owner_selector = (owner.get("spec") or {}).get("selector")
        selector = (
            Selector.from_labels(owner_selector or {})
            if kind == "ReplicationController"
            else selector_of(owner_selector)
        )
        key = (kind, key_of(owner))
        if self._owners.get(key) != selector:
            self._owners[key] = selector
            self.version += 1

    def remove_owner(self, kind: str, owner: Object) -> None:
        if self._owners.pop((kind, key_of(owner)), None) is not None:
            self.version += 1

    def selector_for(self, pod: PodInfo) -> Selector | None:
        """Return the selector for the Pod's siblings, or None if it has none."""
        equal: dict[str, str] = {}
        for selector in self._services.get(pod.key.namespace, {}).values():
            if selector and selector.items() <= pod.labels.items():
                equal |= selector
        combined = Selector.from_labels(equal)
        owner = next((o for o in pod.pod["metadata"].get("ownerReferences") or () if o.get("controller")), None)
        if owner is not None and OWNERS.get(owner["kind"]) == owner.get("apiVersion"):
            foreign = self._owners.get((owner["kind"], Key(pod.key.namespace, owner["name"])))
            if foreign is not None and not foreign.nothing:
                combined = Selector((*combined.requirements, *foreign.requirements))
        return None if combined.empty else combined
