"""What a request adds to the usage of a quota, and whether that fits. No I/O."""

import math

from cluster.api import quota
from cluster.api.quota import Usage
from cluster.api.quota_scopes import scopes_match
from cluster.apiserver.requests import CREATE, AdmissionRequest, refuse
from cluster.machinery.causes import Cause
from cluster.machinery.objects import Object
from cluster.machinery.quantity import Quantity

_KEEPER_OF_WRITES = "system:serviceaccount:kube-system:volume-replica-controller"
"""It creates only claims for files that a node already has, and which a refusal would not remove."""


class Demand:
    """The usage of a request's object before and after the request."""

    def __init__(self, request: AdmissionRequest, obj: Object) -> None:
        self.request, self._obj, self._resource = request, obj, request.resource.qualified
        is_retained = self._resource == "persistentvolumeclaims" and request.user.name == _KEEPER_OF_WRITES
        self._after = {} if is_retained and request.operation == CREATE else quota.usage_of(self._resource, obj)
        self._before = quota.usage_of(self._resource, request.old) if request.old is not None else {}

    def charge_for(self, existing: Object) -> Usage:
        """Return the amounts to add to the quota's usage. Raises Forbidden if the quota does not allow them."""
        request, name = self.request, existing["metadata"]["name"]
        # A limit is enforced only after the controller has copied it from the spec to the status.
        hard = (existing.get("status") or {}).get("hard") or {}
        if not hard or not scopes_match(existing, self._resource, self._obj):
            return {}
        is_new_pod = self._resource == "pods" and request.operation == CREATE
        if is_new_pod and (missing := quota.missing_compute(hard, self._obj)):
            details = "; ".join(
                f"{resource_name} for: {','.join(containers)}" for resource_name, containers in sorted(missing.items())
            )
            cause = Cause("QuotaNeedsResources", name, ",".join(sorted(missing)))
            raise refuse(request, f"failed quota: {name}: must specify {details}").because(cause)
        counted = request.old is not None and scopes_match(existing, self._resource, request.old)
        before = self._before if counted else {}
        # Decreased usage is left to the controller's next recalculation.
        charge = {
            resource_name: increase
            for resource_name, amount in quota.constrained(hard, self._after).items()
            if (increase := amount - before.get(resource_name, quota.ZERO)) > quota.ZERO
        }
        used, limits = (_amounts(existing, part, charge) for part in ("used", "hard"))
        if exceeded := sorted(
            resource_name
            for resource_name in charge
            if limits[resource_name] < used[resource_name] + charge[resource_name]
        ):
            requested, spent, limited = (
                ",".join(f"{resource_name}={amounts[resource_name]}" for resource_name in exceeded)
                for amounts in (charge, used, limits)
            )
            message = f"exceeded quota: {name}, requested: {requested}, used: {spent}, limited: {limited}"
            amounts = ",".join(f"{resource_name}={amount}" for resource_name, amount in sorted(charge.items()))
            raise refuse(request, message).because(Cause("Quota", name, amounts))
        return charge


def with_charge(existing: Object, charge: Usage) -> Object:
    """Return the quota with the amounts added to `status.used`. It shares its other parts with `existing`."""
    status = existing["status"]
    totals = {
        resource_name: str(used + charge[resource_name])
        for resource_name, used in _amounts(existing, "used", charge).items()
    }
    return {**existing, "status": {**status, "used": {**(status.get("used") or {}), **totals}}}


def room(existing: Object, charge: Usage) -> float:
    """Return how many times the charge fits into the quota."""
    used, limits = (_amounts(existing, part, charge) for part in ("used", "hard"))
    return min((float((limits[w] - used[w]).decimal / charge[w].decimal) for w in charge), default=math.inf)


def _amounts(existing: Object, part: str, charge: Usage) -> Usage:
    quantities = existing["status"].get(part) or {}
    return {resource_name: Quantity.parse(quantities.get(resource_name, "0")) for resource_name in charge}
