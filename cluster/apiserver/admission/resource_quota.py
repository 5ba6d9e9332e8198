"""
ResourceQuota: checks a new object against the namespace's quotas and charges them before the object is stored.

Charging is a compare-and-swap on the quota's status, so two servers cannot both use the remaining quota. The controller
manager later recalculates usage, which releases the charges of failed writes.
"""

from collections.abc import Sequence

from cluster.api import quota, resources
from cluster.api.quota_scopes import scopes_match
from cluster.apiserver.admission.configuration import PluginConfiguration
from cluster.apiserver.admission.plugin import Plugin, PluginContext
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest, refuse
from cluster.machinery.field_errors import required
from cluster.machinery.objects import Object, copy_object
from cluster.machinery.quantity import Quantity
from cluster.machinery.status_errors import Conflict, NotFound, TooManyRequests

RESOURCE_QUOTAS = resources.named("resourcequotas")
API_VERSIONS = ("apiserver.config.k8s.io/v1", "resourcequota.admission.k8s.io/v1")
ATTEMPTS = 10
"""The number of compare-and-swap attempts, about the same as in upstream's bulk evaluator."""


class ResourceQuota(Plugin):
    name = "ResourceQuota"
    operations = frozenset({CREATE, UPDATE})

    def __init__(self, plugin_context: PluginContext) -> None:
        """Raises ValueError if the configuration is invalid."""
        super().__init__(plugin_context)
        self._limited = _limited_resources(plugin_context.configurations.get(self.name))

    async def validate(self, request: AdmissionRequest) -> None:
        if not request.namespace or request.obj is None or not _applies_to(request):
            return
        quotas = self.reader.list(RESOURCE_QUOTAS, request.namespace)
        if self._limited:
            self._require_quota(request, request.obj, quotas)
        # Most namespaces have no quota, so usage is not computed.
        for existing in quotas:
            await self._charge(request, existing)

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

    async def _charge(self, request: AdmissionRequest, existing: Object) -> None:
        current: Object | None = existing
        for _ in range(ATTEMPTS):
            if current is None:
                return
            charged = _with_usage_added(request, current)
            if charged is None or request.dry_run:
                return
            try:
                await self.plugin_context.writer.update(RESOURCE_QUOTAS, charged, "status")
            except Conflict:
                name = existing["metadata"]["name"]
                current = await self.reader.get_current(RESOURCE_QUOTAS, request.namespace, name)
            except NotFound:
                return
            else:
                return
        raise TooManyRequests(
            f"Operation cannot be fulfilled: the quota {existing['metadata']['name']} changes too often; try again",
            retry_after=1,
        )


def _limited_resources(given: PluginConfiguration | None) -> tuple[tuple[str, tuple[str, ...]], ...]:
    """Return (qualified resource, `matchContains` substrings) for each entry in `limitedResources`."""
    if given is None:
        return ()
    reader = given.open("Configuration", API_VERSIONS)
    reader.known(given.fields, "", ("kind", "apiVersion", "limitedResources"))
    found = []
    for at, one in reader.objects(given.fields.get("limitedResources"), "limitedResources"):
        # Upstream also supports matchScopes. It is rejected here rather than silently ignored.
        reader.known(one, at, ("apiGroup", "resource", "matchContains"))
        plural = reader.text(one.get("resource"), f"{at}.resource")
        group = reader.text(one.get("apiGroup"), f"{at}.apiGroup")
        if not plural:
            reader.errors.append(required(f"{at}.resource"))
        contains = reader.strings(one.get("matchContains"), f"{at}.matchContains")
        found.append((f"{plural}.{group}" if group else plural, contains))
    reader.finish("resource quota Configuration")
    return tuple(found)


def _applies_to(request: AdmissionRequest) -> bool:
    if request.resource.qualified == "pods":
        return (request.operation, request.subresource) in ((CREATE, ""), (UPDATE, "resize"), (UPDATE, ""))
    return not request.subresource


def _with_usage_added(request: AdmissionRequest, existing: Object) -> Object | None:
    """Return the quota with the object's usage added to `status.used`, or None if the object uses none of it."""
    if request.obj is None:
        return None
    qualified = request.resource.qualified
    # A limit is enforced only after the controller has copied it from the spec to the status.
    hard = (existing.get("status") or {}).get("hard") or {}
    if not hard or not scopes_match(existing, qualified, request.obj):
        return None
    name = existing["metadata"]["name"]
    if qualified == "pods" and request.operation == CREATE:
        missing = quota.missing_compute(hard, request.obj)
        if missing:
            details = "; ".join(f"{what} for: {','.join(who)}" for what, who in sorted(missing.items()))
            raise refuse(request, f"failed quota: {name}: must specify {details}")
    delta = quota.constrained(hard, quota.usage_of(qualified, request.obj))
    if request.operation == UPDATE and request.old is not None:
        before = quota.usage_of(qualified, request.old) if scopes_match(existing, qualified, request.old) else {}
        delta = {what: amount - before.get(what, quota.ZERO) for what, amount in delta.items()}
    # Decreased usage is left to the controller's next recalculation.
    delta = {what: amount for what, amount in delta.items() if amount > quota.ZERO}
    if not delta:
        return None
    used = {what: Quantity.parse(text) for what, text in ((existing.get("status") or {}).get("used") or {}).items()}
    total = {what: used.get(what, quota.ZERO) + amount for what, amount in delta.items()}
    exceeded = sorted(what for what, amount in total.items() if Quantity.parse(hard[what]) < amount)
    if exceeded:
        requested, spent, limits = (
            ",".join(f"{what}={amounts.get(what, quota.ZERO)}" for what in exceeded)
            for amounts in (delta, used, {what: Quantity.parse(hard[what]) for what in exceeded})
        )
        raise refuse(request, f"exceeded quota: {name}, requested: {requested}, used: {spent}, limited: {limits}")
    charged = copy_object(existing)
    charged["status"]["used"] = {
        **(charged["status"].get("used") or {}),
        **{what: str(amount) for what, amount in total.items()},
    }
    return charged
