"""Cross-namespace references, which require a ReferenceGrant in the target namespace."""

from collections.abc import Iterable

from cluster.api.gateway_api.kinds import GROUP
from cluster.machinery.objects import Key, Object


class Grants:
    def __init__(self, grants: Iterable[Object] = ()) -> None:
        self._allowed: set[tuple[str, str, str, str, str, str, str]] = set()
        for grant in grants:
            existing, spec = grant["metadata"]["namespace"], grant["spec"]
            self._allowed |= {
                (
                    source["group"],
                    source["kind"],
                    source["namespace"],
                    target["group"],
                    target["kind"],
                    existing,
                    target.get("name") or "",
                )
                for source in spec["from"]
                for target in spec["to"]
            }

    def permit(self, kind: str, namespace: str, target_kind: str, target: Key) -> bool:
        """Return whether objects of `kind` in `namespace` may refer to the target Service or Secret."""
        return self._permit(GROUP, kind, namespace, target_kind, target)

    def permit_ingress(self, namespace: str, service: Key) -> bool:
        """Return whether Ingresses in `namespace` may reach the Service."""
        return self._permit("networking.k8s.io", "Ingress", namespace, "Service", service)

    def _permit(self, group: str, kind: str, namespace: str, target_kind: str, target: Key) -> bool:
        if namespace == target.namespace:
            return True
        way = (group, kind, namespace, "", target_kind, target.namespace)
        return (*way, "") in self._allowed or (*way, target.name) in self._allowed


def target_of(reference: Object, namespace: str) -> Key:
    return Key(reference.get("namespace") or namespace, reference["name"])
