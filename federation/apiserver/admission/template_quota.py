"""Admission plugin that enforces the object counts and storage limits of federation-wide quotas on templates."""

from cluster.api import quota, resources
from cluster.api.quota_scopes import scopes_match
from cluster.apiserver.admission.plugin import Plugin
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest, refuse
from cluster.data.applications.carrying.table import LOCAL
from cluster.machinery.objects import Object
from cluster.machinery.quantity import Quantity
from federation.placement.tenancy.quota_shares import is_federation_wide

QUOTAS = resources.named("resourcequotas")


class TemplateQuota(Plugin):
    """Counts the cached templates. Concurrent creates can overshoot a count, but not in any one member."""

    name = "TemplateQuota"
    operations = frozenset({CREATE, UPDATE})

    async def validate(self, request: AdmissionRequest) -> None:
        if not request.namespace or request.subresource or request.obj is None or not _counts(request.obj):
            return
        if request.resource.qualified == "pods":
            return  # charged by the member that runs it
        for limit in filter(is_federation_wide, self.reader.list(QUOTAS, request.namespace)):
            self._check(request, request.obj, limit)

    def _check(self, request: AdmissionRequest, obj: Object, limit: Object) -> None:
        kind, hard = request.resource.qualified, (limit.get("spec") or {}).get("hard") or {}

        def usage(template: Object | None) -> dict[str, Quantity]:
            counted = template is not None and _counts(template) and scopes_match(limit, kind, template)
            return quota.constrained(hard, quota.usage_of(kind, template or {})) if counted else {}

        before = usage(request.old)
        more = {name: amount - before.get(name, quota.ZERO) for name, amount in usage(obj).items()}
        used = {name: quota.ZERO for name, amount in more.items() if amount > quota.ZERO}
        for existing in self.reader.list(request.resource, request.namespace) if used else ():
            if request.old is None and existing["metadata"]["name"] == request.name:
                return  # the create fails with AlreadyExists
            for name, amount in quota.constrained(used, usage(existing)).items():
                used[name] = used[name] + amount
        if exceeded := sorted(name for name in used if Quantity.parse(hard[name]) < used[name] + more[name]):
            requested, spent, limited = (
                ",".join(f"{name}={amounts[name]}" for name in exceeded) for amounts in (more, used, hard)
            )
            name = limit["metadata"]["name"]
            raise refuse(request, f"exceeded quota: {name}, requested: {requested}, used: {spent}, limited: {limited}")


def _counts(obj: Object) -> bool:
    """Return False for objects that reach no member, which include the federation's own revision history."""
    return bool((obj["metadata"].get("labels") or {}).get(LOCAL) != "true")
