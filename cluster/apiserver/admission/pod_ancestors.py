"""PodAncestors: lists the owners of a new Pod's owners, which its node cannot read, so that a fence can match them."""

from cluster.api.resources import CONFIG_MAPS
from cluster.apiserver.admission.plugin import Plugin, PluginContext
from cluster.apiserver.admission.policies.kinds import Kinds
from cluster.apiserver.authentication.service_account_tokens import EXTRA_PREFIX
from cluster.apiserver.authorization.rbac import SERVICE_ACCOUNT_PREFIX
from cluster.apiserver.requests import CREATE, AdmissionRequest
from cluster.data.leases import fences
from cluster.machinery.objects import Object

_MAX_OWNERS = 16
"""Ends a cycle of owners."""


def _creator(request: AdmissionRequest) -> list[Object]:
    """Return a reference to the Pod of the same namespace whose token the request has, if any."""
    is_local = request.user.name.startswith(f"{SERVICE_ACCOUNT_PREFIX}{request.namespace}:")
    names = request.user.extra.get(f"{EXTRA_PREFIX}pod-name", ()) if is_local else ()
    return [{"apiVersion": "v1", "kind": "Pod", "name": name} for name in names]


class PodAncestors(Plugin):
    """A Pod without an owner descends from the Pod that creates it. Does nothing in a cluster without fences."""

    name = "PodAncestors"
    operations = frozenset({CREATE})
    resources = frozenset({"pods"})

    def __init__(self, plugin_context: PluginContext, kinds: Kinds) -> None:
        super().__init__(plugin_context)
        self._kinds = kinds

    async def mutate(self, request: AdmissionRequest) -> None:
        pod = request.obj
        if request.subresource or pod is None or self.reader.get(CONFIG_MAPS, fences.NAMESPACE, fences.NAME) is None:
            return
        metadata = pod.setdefault("metadata", {})
        references, ancestors = list(metadata.get("ownerReferences") or _creator(request)), set[str]()
        for reference in references:
            if len(references) <= _MAX_OWNERS and (owner := await self._get(reference, request.namespace)):
                references += owner["metadata"].get("ownerReferences") or ()
                ancestors.update(fences.owners_of(owner), fences.ancestors_of(owner))
        (metadata.get("annotations") or {}).pop(fences.ANCESTORS, None)
        if not ancestors.issubset(fences.owners_of(pod)):
            listed = ",".join(sorted(ancestors))
            metadata["annotations"] = {**(metadata.get("annotations") or {}), fences.ANCESTORS: listed}

    async def _get(self, reference: Object, namespace: str) -> Object | None:
        """The owner may be too new for the cache. The Pod's own references have not been validated yet."""
        resource = self._kinds.by_kind(reference.get("apiVersion", ""), reference.get("kind", ""))
        if resource is None or not resource.namespaced:
            return None
        name = reference.get("name", "")
        return self.reader.get(resource, namespace, name) or await self.reader.get_current(resource, namespace, name)
