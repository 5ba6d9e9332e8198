"""
Asks a cluster's API server whether it would accept the objects of a failover or a move, and a Pod of each workload.

It creates nothing. See federation/decisions/0051-asking-the-target.md.
"""

import contextlib
from collections.abc import Iterable, Sequence

import orjson

from cluster.api.resources import NAMESPACES, PODS, Resource, by_kind, named
from cluster.client.discovery import served_resources
from cluster.client.rest import PATCH_MEDIA_TYPES, ApiClient, get_or_none
from cluster.data.applications.needs import POD_CLASSES, is_paused
from cluster.data.applications.selection import list_all
from cluster.data.applications.workloads import pod_of
from cluster.data.kinds import CLAIMS, DEFINITIONS, SESSION, title_of
from cluster.data.waiting import for_each
from cluster.machinery.objects import Object, annotations_of, key_of, labels_of, name_of
from cluster.machinery.status_errors import AlreadyExists, ApiError, Forbidden, Invalid, UnsupportedMediaType
from federation.api.refs import Ref
from federation.applications.dry_runs import refusals
from federation.applications.dry_runs.planned import Planned, first_pod, pod_count, replica_claims
from federation.applications.dry_runs.quotas import Charge, exceeded_quotas
from federation.applications.dry_runs.references import (
    missing_classes,
    ports_out_of_range,
    taken_addresses,
    unavailable_volumes,
    unsuitable_classes,
)
from federation.applications.dry_runs.refusals import Refusal
from federation.applications.inventory.expected import essential_pods
from federation.membership.retention.marks import is_managed, is_retained
from federation.placement.dropped_fields import ALLOW, dropped_fields
from federation.placement.rollout.revisions import REVISION
from federation.placement.tenancy.quota_shares import is_federation_wide

QUOTAS, ACCOUNTS = named("resourcequotas"), named("serviceaccounts")
WEBHOOKS = tuple(
    named(f"{kind}webhookconfigurations.admissionregistration.k8s.io") for kind in ("mutating", "validating")
)
_API_SERVICES = named("apiservices.apiregistration.k8s.io")
_DRY_RUN = {"dryRun": "All"}
_FIELD_MANAGER = "federation"
_SUBSTITUTE = "default"


async def ask(
    client: ApiClient, namespace: str, planned: Sequence[Planned], *, may_bind_volumes: bool = False
) -> list[Refusal]:
    """Return what the cluster would refuse. Raises ApiError if it does not answer."""
    copied = [each.obj for each in planned if each.ref.kind == CLAIMS.kind and not each.is_federated]
    served, undiscovered = await served_resources(client)
    has_namespace = await get_or_none(client, NAMESPACES, namespace) is not None
    found = await _Target(client, namespace, served, undiscovered, has_namespace=has_namespace).ask(planned)
    return found + await unavailable_volumes(client, namespace, copied, may_bind=may_bind_volumes)


class _Target:
    def __init__(
        self,
        client: ApiClient,
        namespace: str,
        served: Iterable[Resource],
        undiscovered: list[str],
        *,
        has_namespace: bool,
    ) -> None:
        self._client, self._namespace, self._has_namespace = client, namespace, has_namespace
        self._served = {(resource.api_version, resource.kind): resource for resource in served}
        self._undiscovered = undiscovered
        self._planned: dict[Ref, Planned] = {}
        self._live: dict[Ref, Object | None] = {}
        self._aggregated: dict[str, bool] = {}
        """By the name of an APIService."""
        self._charges: list[Charge] = []
        self._essential: list[Charge] = []
        """Those of the Pods without which the application would not run."""
        self._over_quota: list[tuple[str, Refusal]] = []
        """The quotas that single objects exceed."""

    async def ask(self, planned: Sequence[Planned]) -> list[Refusal]:
        claims = (Planned(claim) for each in planned if not each.fault for claim in replica_claims(each.obj))
        for each in planned:
            self._planned.setdefault(each.ref, each)
        implied = {each.ref: each for each in claims if each.ref not in self._planned}
        listed = [*self._planned.values(), *implied.values()]
        self._live = dict(zip((each.ref for each in listed), await for_each(listed, self._read), strict=True))
        self._planned |= {ref: each for ref, each in implied.items() if self._live[ref] is None}
        verdicts = zip(self._planned.values(), await for_each(self._planned.values(), self._judge), strict=True)
        found = [refusal._replace(prevents_start=each.is_essential) for each, refusal in verdicts if refusal]
        stored = [charge.obj for charge in self._charges]
        found += await missing_classes(self._client, stored, self._served.values(), self._planned)
        found += await unsuitable_classes(self._client, stored)
        objects = [each.obj for each in self._planned.values()]
        found += await taken_addresses(self._client, objects)
        found += await ports_out_of_range(
            self._client, self._namespace if self._has_namespace else _SUBSTITUTE, objects
        )
        found += await self._exceeded_quotas() if self._has_namespace else []
        return sorted({refusal.message: refusal for refusal in found}.values(), key=lambda refusal: refusal.message)

    async def _read(self, planned: Planned) -> Object | None:
        if (resource := self._resource_of(planned.obj)) is not None and resource.qualified != PODS.qualified:
            with contextlib.suppress(Forbidden):  # the dry run then names the missing permission
                return await get_or_none(self._client, resource, planned.ref.name, planned.ref.namespace)
        return None

    def _resource_of(self, obj: Object) -> Resource | None:
        return self._served.get((obj["apiVersion"], obj["kind"]))

    async def _judge(self, planned: Planned) -> Refusal | None:
        if planned.fault:
            return Refusal(f"would not get {title_of(planned.obj)}: {planned.fault}")
        if (resource := self._resource_of(planned.obj)) is None:
            return self._unserved(planned)
        if await self._is_aggregated(resource):  # some such servers ignore the option, and store the object
            return None
        if resource.qualified != PODS.qualified and (refusal := await self._try_object(planned, resource)):
            return refusal
        pod, live = first_pod(planned.obj), self._live[planned.ref]
        has_replica_set = planned.is_federated and live is not None and REVISION in annotations_of(live)
        if pod and is_paused(planned.obj) and not has_replica_set:
            return Refusal(f"would start no Pods of {title_of(planned.obj)}, which is paused; resume its rollout")
        return await self._try_pod(planned, pod) if pod else None

    async def _is_aggregated(self, resource: Resource) -> bool:
        if by_kind(resource.api_version, resource.kind) is not None:
            return False
        if (name := f"{resource.version}.{resource.group}") not in self._aggregated:
            service = await get_or_none(self._client, _API_SERVICES, name) or {}
            self._aggregated[name] = bool((service.get("spec") or {}).get("service"))
        return self._aggregated[name]

    def _unserved(self, planned: Planned) -> Refusal | None:
        (group, kind, _, _), version = planned.ref, planned.obj["apiVersion"]
        if version in self._undiscovered:
            return Refusal(f"does not list the kinds of {version}", is_certain=False)
        if others := sorted(
            each.api_version for each in self._served.values() if (each.group, each.kind) == (group, kind)
        ):
            return Refusal(f"serves {kind} in {', '.join(others)}, and not in {version}", subject=planned.ref)
        definitions = (each.obj["spec"] for each in self._planned.values() if each.ref.kind == DEFINITIONS.kind)
        if any((spec["group"], spec["names"]["kind"]) == (group, kind) for spec in definitions):
            return None
        missing = Ref(DEFINITIONS.group, DEFINITIONS.kind, "", f"{kind}.{group}")
        return Refusal(f"does not serve {kind} in {version}", missing, subject=planned.ref)

    async def _try_object(self, planned: Planned, resource: Resource) -> Refusal | None:
        """An existing claim is kept if it is federated, and otherwise set aside. Other existing copies stay."""
        obj, live, title = planned.obj, self._live[planned.ref], title_of(planned.obj)
        is_claim = resource.qualified == CLAIMS.qualified
        if live is not None and planned.is_federated == is_claim:
            return None
        is_foreign = planned.is_federated and live is not None and not (is_managed(live) or is_retained(live))
        conflict = Refusal(f"has an unmanaged {title} that differs; make it match, or delete it there")
        stored = obj
        try:
            stored = await self._send(resource, obj, applies=planned.is_federated)
        except ApiError as error:
            if isinstance(error, Invalid) and is_foreign and not planned.overwrites:
                return conflict
            if isinstance(error, Invalid) and live is not None and is_managed(live) and not is_claim:
                return None  # an outdated copy, which is deleted first, has other immutable fields
            if refusal := await self._refusal(error, planned, obj, title):
                return refusal
        finally:
            if resource.namespaced and (live is None or is_claim):
                self._charges.append(Charge(resource.qualified, {**stored, "metadata": obj["metadata"]}))
        if live is not None and is_foreign and stored is not obj and not planned.overwrites:
            return None if refusals.is_unchanged(live, stored) else conflict
        if not planned.may_drop_fields and (fields := dropped_fields(obj, stored)):
            return Refusal(
                f"does not support {', '.join(fields)} of {title}; upgrade it, or annotate that {ALLOW}=true"
            )
        return None

    async def _try_pod(self, planned: Planned, pod: Object) -> Refusal | None:
        """Leave out what the Pod names and the cluster gets before it, because a dry run has not created that."""
        spec, stored = dict(pod["spec"]), pod
        for field, kind in POD_CLASSES.items():
            if self._is_absent(Ref(kind.group, kind.kind, "", spec.get(field) or "")):
                del spec[field]
        account = spec.get("serviceAccountName") or spec.get("serviceAccount")
        if is_substituted := bool(account and await self._comes_later(planned, account)):
            spec = {name: value for name, value in spec.items() if name not in ("serviceAccount", "serviceAccountName")}
        title = title_of(pod) if pod is planned.obj else f"the Pods of {title_of(planned.obj)}"
        try:
            stored = await self._send(PODS, {**pod, "spec": spec})
        except ApiError as error:
            if "error looking up service account" in error.message and (is_substituted or not account):
                return Refusal(f"could not try {title}: {error}", is_certain=False)
            if is_substituted and "serviceaccount" in error.message.lower().replace(" ", "").replace("-", ""):
                return None  # a policy objects to the substitute
            return await self._refusal(error, planned, pod, title)
        finally:
            self._charges.append(Charge(PODS.qualified, stored, pod_count(planned.obj)))
            if planned.is_essential:
                self._essential.append(Charge(PODS.qualified, stored, len(essential_pods(planned.obj)) or 1))
        return None

    def _is_absent(self, ref: Ref) -> bool:
        return ref in self._planned and self._live[ref] is None

    async def _comes_later(self, planned: Planned, account: str) -> bool:
        if not self._has_namespace or self._is_absent(Ref("", ACCOUNTS.kind, self._namespace, account)):
            return True
        return planned.is_operated and await get_or_none(self._client, ACCOUNTS, account, self._namespace) is None

    async def _send(self, resource: Resource, obj: Object, *, applies: bool = False) -> Object:
        """Return the object as it would be stored. Another namespace stands in for one that does not exist yet."""
        if resource.namespaced and not self._has_namespace:
            obj, applies = {**obj, "metadata": {**obj["metadata"], "namespace": _SUBSTITUTE}}, False
        if applies:
            params = {**_DRY_RUN, "fieldManager": _FIELD_MANAGER, "force": "true"}
            path, headers = resource.path(*key_of(obj)), {"Content-Type": PATCH_MEDIA_TYPES["apply"]}
            with contextlib.suppress(UnsupportedMediaType):
                body = await self._client.request("PATCH", path, params=params, body=orjson.dumps(obj), headers=headers)
                applied: Object = orjson.loads(body)
                return applied
        with contextlib.suppress(AlreadyExists):  # the store is asked last
            return await self._client.create(resource, obj, params=_DRY_RUN)
        return obj

    async def _refusal(self, error: ApiError, planned: Planned, obj: Object, title: str) -> Refusal | None:
        """Return None if the real request would succeed. Raises the error if it says nothing about the object."""
        if not refusals.is_verdict(error):
            raise error
        if refusals.is_about_dry_run(error):
            return Refusal(f"could not try {title}: {error}", is_certain=False)
        missing = refusals.missing_class(error, obj) if obj["kind"] == PODS.kind else None
        is_certain = self._has_namespace or not planned.ref.namespace or isinstance(error, Invalid) or bool(missing)
        where = "" if self._has_namespace or is_certain else f" in namespace {_SUBSTITUTE}"
        refusal = Refusal(f"refuses {title}{where}: {error}", missing, is_certain)
        if quota := refusals.exceeded_quota(error):
            self._over_quota.append((quota, refusal))
            return None
        if webhook := refusals.failed_webhook(error):
            return None if await self._will_serve(webhook, planned) else refusal
        absent = list(filter(self._is_absent, self._planned))
        is_judged_apart = obj["kind"] == "Service" and "is already allocated" in error.message
        return None if is_judged_apart or refusals.needs_earlier_object(error, planned.ref, absent) else refusal

    async def _will_serve(self, webhook: str, planned: Planned) -> bool:
        """Return whether the application serves the webhook itself, and can start it without the refused object."""
        configurations = [each for kind in WEBHOOKS for each in await list_all(self._client, kind)]
        hooks = (hook for each in configurations for hook in each.get("webhooks") or () if hook["name"] == webhook)
        for called in filter(None, (hook["clientConfig"].get("service") for hook in hooks)):
            if service := self._planned.get(Ref("", "Service", called["namespace"], called["name"])):
                selector, pod = service.obj["spec"].get("selector") or {}, pod_of(planned.obj)
                is_backend = pod is not None and selector.items() <= labels_of(pod).items()
                return service is not planned and not is_backend
        return False

    async def _exceeded_quotas(self) -> list[Refusal]:
        """The shares of a quota for the whole federation follow the demand, so the present one proves nothing."""
        listed = await list_all(self._client, QUOTAS, self._namespace)
        if not (quotas := [each for each in listed if not is_federation_wide(each)]):
            return []
        leaving = [pod for pod in await list_all(self._client, PODS, self._namespace) if self._replaces(pod)]
        freed = [Charge(PODS.qualified, pod, -1) for pod in leaving]
        single = [refusal for name, refusal in self._over_quota if name in map(name_of, quotas) and not leaving]
        exceeded = [
            refusal._replace(prevents_start=any(exceeded_quotas([quota], [*self._essential, *freed])))
            for quota in quotas
            for refusal in exceeded_quotas([quota], [*self._charges, *freed])
        ]
        return exceeded or single

    def _replaces(self, pod: Object) -> bool:
        """Return whether an existing Pod only copies files, or is one of those that are planned."""
        if SESSION in labels_of(pod) or Ref("", PODS.kind, *key_of(pod)) in self._planned:
            return True
        templates = (pod_of(each.obj) for ref, each in self._planned.items() if self._live[ref] is not None)
        return any(labels_of(each).items() <= labels_of(pod).items() for each in templates if each and labels_of(each))
