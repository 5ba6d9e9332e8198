"""
Workload affinity and anti-affinity between clusters, based on a label that policies name.

Decisions are recorded as soon as they are made, so that workloads planned concurrently see each other.
"""

from collections.abc import Iterator

from cluster.machinery.objects import Object
from federation.api.refs import Ref, ref_of
from federation.caches.placement_store import PlacementStore
from federation.caches.templates import Templates
from federation.placement.policies import PropagationPolicy
from federation.placement.workloads import pod_template


class Colocation:
    def __init__(self, templates: Templates, store: PlacementStore) -> None:
        self._templates, self._store = templates, store
        self._with_affinity: dict[str, set[Ref]] = {}
        """Objects whose policies have workload affinity rules, by namespace."""
        self._decided: dict[Ref, frozenset[str]] = {}
        """The clusters chosen for those objects, which may not be stored yet."""

    def of(self, ref: Ref) -> Iterator[Ref]:
        """Yield the objects whose placement may depend on this one."""
        yield from (other for other in self._with_affinity.get(ref.namespace, ()) if other != ref)

    def evaluate(
        self, ref: Ref, template: Object, policy: PropagationPolicy
    ) -> tuple[frozenset[str] | None, frozenset[str]]:
        """Return the clusters that run the rest of its group (None if there are none), and the clusters to avoid."""
        if not (policy.together_by or policy.apart_by) or pod_template(template) is None:
            self.forget(ref)
            return None, frozenset()
        self._with_affinity.setdefault(ref.namespace, set()).add(ref)
        together = frozenset(self._clusters(ref, template, policy.together_by))
        return together or None, frozenset(self._clusters(ref, template, policy.apart_by))

    def decided(self, ref: Ref, clusters: frozenset[str]) -> None:
        if ref in self._with_affinity.get(ref.namespace, ()):
            self._decided[ref] = clusters

    def forget(self, ref: Ref) -> None:
        self._decided.pop(ref, None)
        with_affinity = self._with_affinity.get(ref.namespace)
        if with_affinity is not None:
            with_affinity.discard(ref)
            if not with_affinity:
                del self._with_affinity[ref.namespace]

    def _clusters(self, ref: Ref, template: Object, key: str) -> Iterator[str]:
        """Yield the clusters of workloads with the same label value. Scans the namespace, as few objects need this."""
        value = (template["metadata"].get("labels") or {}).get(key) if key else None
        if value is None:
            return
        for other in self._templates.list(ref.namespace):
            if (other["metadata"].get("labels") or {}).get(key) != value or pod_template(other) is None:
                continue
            other_ref = ref_of(other)
            if other_ref == ref:
                continue
            if other_ref in self._decided:
                yield from self._decided[other_ref]
            elif (stored := self._store.get(other_ref)) is not None:
                yield from (entry["name"] for entry in stored["spec"].get("clusters") or ())
