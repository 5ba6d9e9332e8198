"""
ResourceQuota: checks a new object against the namespace's quotas and charges them before the object is stored.

As upstream, it is the last plugin, so a request that another plugin rejects is not charged. The controller manager
later recalculates usage, which releases the charges of failed writes.
"""

from collections.abc import Sequence

from cluster.api import quota
from cluster.api.quota_scopes import scopes_match
from cluster.apiserver.admission.configuration import PluginConfiguration
from cluster.apiserver.admission.plugin import Plugin, PluginContext
from cluster.apiserver.admission.quota.batches import RESOURCE_QUOTAS, QuotaBatches
from cluster.apiserver.admission.quota.charges import Demand
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest, refuse
from cluster.machinery.field_errors import required
from cluster.machinery.objects import Object

API_VERSIONS = ("apiserver.config.k8s.io/v1", "resourcequota.admission.k8s.io/v1")


class ResourceQuota(Plugin):
    name = "ResourceQuota"
    operations = frozenset({CREATE, UPDATE})

    def __init__(self, plugin_context: PluginContext) -> None:
        """Raises ValueError if the configuration is invalid."""
        super().__init__(plugin_context)
        self._limited = _limited_resources(plugin_context.configurations.get(self.name))
        self._batches = QuotaBatches(self.reader, plugin_context.writer)

    async def validate(self, request: AdmissionRequest) -> None:
        if not request.namespace or request.obj is None or not _applies_to(request):
            return
        quotas = self.reader.list(RESOURCE_QUOTAS, request.namespace)
        if self._limited:
            self._require_quota(request, request.obj, quotas)
        if not quotas:
            return  # most namespaces have no quota, so usage is not computed
        demand = Demand(request, request.obj)
        charges = [demand.charge_for(existing) for existing in quotas]
        if any(charges) and not request.dry_run:
            await self._batches.charge(demand)

    def _require_quota(self, request: AdmissionRequest, obj: Object, quotas: Sequence[Object]) -> None:
        """Reject the use of a resource in `limitedResources` unless a quota covers it."""
        qualified = request.resource.qualified
        parts = [part for limited, contains in self._limited if limited == qualified for part in contains]
        if not parts:
            return
        before = quota.usage_of(qualified, request.old) if request.old is not None else {}
        used = [
            name
            for name, amount in quota.usage_of(qualified, obj).items()
            if amount > before.get(name, quota.ZERO) and any(part in name for part in parts)
        ]
        covered = {
            name
            for existing in quotas
            if scopes_match(existing, qualified, obj)
            for name in (existing.get("status") or {}).get("hard") or {}
        }
        if missing := sorted(set(used) - covered):
            raise refuse(request, f"insufficient quota to consume: {','.join(missing)}")


def _limited_resources(configuration: PluginConfiguration | None) -> tuple[tuple[str, tuple[str, ...]], ...]:
    """Return (qualified resource, `matchContains` substrings) for each entry in `limitedResources`."""
    if configuration is None:
        return ()
    reader = configuration.open("Configuration", API_VERSIONS)
    reader.known(configuration.fields, "", ("kind", "apiVersion", "limitedResources"))
    limited = []
    for at, entry in reader.objects(configuration.fields.get("limitedResources"), "limitedResources"):
        # Upstream also supports matchScopes. It is rejected here rather than silently ignored.
        reader.known(entry, at, ("apiGroup", "resource", "matchContains"))
        plural = reader.text(entry.get("resource"), f"{at}.resource")
        group = reader.text(entry.get("apiGroup"), f"{at}.apiGroup")
        if not plural:
            reader.errors.append(required(f"{at}.resource"))
        contains = reader.strings(entry.get("matchContains"), f"{at}.matchContains")
        limited.append((f"{plural}.{group}" if group else plural, contains))
    reader.finish("resource quota Configuration")
    return tuple(limited)


def _applies_to(request: AdmissionRequest) -> bool:
    if request.resource.qualified == "pods":
        return (request.operation, request.subresource) in ((CREATE, ""), (UPDATE, "resize"), (UPDATE, ""))
    return not request.subresource
