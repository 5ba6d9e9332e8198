"""Promotes what only a member has in a namespace, and moves the records of its Helm releases to the federation."""

import contextlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from cluster.api.acme.kinds import issuers_in
from cluster.api.acme.names import ISSUER
from cluster.api.resources import CONFIG_MAPS, SECRETS, Resource
from cluster.backups.kinds import CLAIMS, DEFINITIONS, kind_of, title_of
from cluster.backups.objects import HELM_NAME
from cluster.backups.selection import Application, list_all
from cluster.client.discovery import served_resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import Object, annotations_of, key_of, labels_of, name_of
from cluster.machinery.status_errors import AlreadyExists, NotFound
from cluster.waiting import Wait
from cluster.wording import pluralize
from federation.api.kinds import GROUP
from federation.api.refs import group_of
from federation.api.resources import CLUSTER_PROPAGATION_POLICIES, PROPAGATION_POLICIES
from federation.host.protection.contents import Contents, names_class
from federation.host.protection.options import Options, rejected
from federation.membership.gitops import gitops_warnings
from federation.membership.retention.marks import is_managed
from federation.migration.pinned_policies import pin, selector_for, selectors_of
from federation.migration.promote import Promoted, Promoter, Promotion, Refused, awaits_handover
from federation.migration.templates import template_of
from federation.placement.dependencies import apply_order
from federation.placement.not_propagated import LOCAL, is_propagated_kind
from federation.placement.policies import EVERYTHING

_SECONDS = 120


def pin_name(namespace: str) -> str:
    """The policy that keeps a namespace in its cluster until its schedule has a place."""
    return f"{namespace[:50].rstrip('-')}-takeover"


@dataclass(frozen=True, slots=True)
class Takeover:
    promoter: Promoter
    definitions: Sequence[Object] = ()
    """The CRDs that the federation needs in order to store the custom resources."""
    promotions: Sequence[Promotion] = ()
    helm_records: Sequence[Object] = field(default=(), repr=False)
    keeps_records: bool = False
    """A GitOps tool would install the release again if the member lacked its records."""
    steps: Sequence[str] = ()
    limits: Sequence[str] = ()

    async def execute(self, report: Callable[[str], None]) -> None:
        """Raises Refused after a rollback, or ApiError."""
        federation = self.promoter.federation
        for definition in self.definitions:
            with contextlib.suppress(AlreadyExists):
                await federation.create(DEFINITIONS, definition)
        for promotion in self.promotions:
            await _wait_until_served(federation, [obj.resource for obj in promotion.objects])
            await self.promoter.execute(promotion, _SECONDS)
            report(f"The federation has taken over {pluralize(len(promotion.objects), 'object')}.")
        for record in self.helm_records:
            with contextlib.suppress(AlreadyExists):  # the plan has compared them
                await federation.create(_record_kind(record), template_of(record))
        # Helm in the member could otherwise delete the claims, and the federation would revert its upgrades.
        for record in () if self.keeps_records else self.helm_records:
            (namespace, name), version = key_of(record), record["metadata"]["resourceVersion"]
            options = {"preconditions": {"resourceVersion": version}}
            with contextlib.suppress(NotFound):
                await self.promoter.member.delete(_record_kind(record), name, namespace=namespace, options=options)


def _record_kind(record: Object) -> Resource:
    return SECRETS if record["kind"] == SECRETS.kind else CONFIG_MAPS


async def _served(client: ApiClient) -> dict[tuple[str, str], Resource]:
    return {(resource.api_version, resource.kind): resource for resource in (await served_resources(client))[0]}


async def _wait_until_served(federation: ApiClient, kinds: Sequence[Resource]) -> None:
    async def missing() -> str:
        served = await _served(federation)
        return next((kind.kind for kind in kinds if (kind.api_version, kind.kind) not in served), "")

    if kind := await Wait(_SECONDS, 0.5).last_obstacle(missing):
        raise Refused(f"the federation does not serve {kind}")


def _local_definition(definition: Object, version: str) -> Object:
    """The members' operators keep managing their own CRDs. The federation cannot call a conversion webhook."""
    versions = [{**each, "storage": True} for each in definition["spec"]["versions"] if each["name"] == version]
    spec = {name: value for name, value in definition["spec"].items() if name != "conversion"} | {"versions": versions}
    approval = {key: value for key, value in annotations_of(definition).items() if key == "api-approved.kubernetes.io"}
    metadata = {"name": name_of(definition), "labels": {LOCAL: "true"}, "annotations": approval}
    return {"apiVersion": DEFINITIONS.api_version, "kind": DEFINITIONS.kind, "metadata": metadata, "spec": spec}


def _promoted(objects: Sequence[Object], kinds: dict[tuple[str, str], Resource]) -> tuple[Promoted, ...]:
    promoted = []
    for live in apply_order(objects):
        template = template_of(live)
        if kind_of(live) == CLAIMS.kind and not names_class(live):
            template["spec"].pop("storageClassName", None)  # the claim can then be converted later
        promoted.append(Promoted(kinds[live["apiVersion"], live["kind"]], live, template))
    return tuple(promoted)


async def plan_takeover(
    promoter: Promoter,
    options: Options,
    application: Application,
    contents: Contents,
    clusters: Sequence[str],
    priority: int | None,
) -> Takeover:
    """`priority` is None if the namespace's policy already keeps new objects in the cluster. Raises WrongInputError."""
    federation, cluster, namespace = promoter.federation, promoter.cluster, options.namespace
    limits = gitops_warnings(application.objects, cluster)
    takeover = Takeover(promoter, helm_records=contents.helm_records, keeps_records=bool(limits), limits=limits)
    await _check_records(federation, cluster, contents.helm_records)
    shared = [obj for obj in application.cluster_objects if HELM_NAME in annotations_of(obj) and not is_managed(obj)]
    shared = [obj for obj in shared if annotations_of(obj)[HELM_NAME] in contents.releases]
    if shared and not options.privileged:
        why = f"the Helm releases have cluster-scoped objects, which the standby would get: {_titles(shared)}"
        raise rejected(why, "Review them, and add --privileged.")
    earlier = await get_or_none(federation, PROPAGATION_POLICIES, pin_name(namespace), namespace=namespace)
    if not (contents.promoted or shared or contents.helm_records or earlier):
        return takeover
    kinds, known = await _served(promoter.member), await _served(federation)
    objects = [obj for obj in contents.promoted if is_propagated_kind(kinds[obj["apiVersion"], obj["kind"]])]
    if earlier:  # an interrupted run may not have handed over the fields of the objects that it has promoted
        objects += [obj for obj in application.objects if awaits_handover(obj)]
    promoted, promotions = _promoted(objects, kinds), []
    for obj in promoted:
        await _check_new(promoter, obj, is_resumed=earlier is not None)
    if shared:
        promotions.append(await _plan_shared(promoter, _promoted(shared, kinds), namespace, clusters))
    if promoted:
        policy = pin(pin_name(namespace), pin_name(namespace), namespace, [EVERYTHING], [cluster], priority or 0)
        pins, before = (policy,) if priority is not None else (), (earlier,) if earlier else ()
        promotions.append(Promotion(cluster, namespace, promoted, None, pins, before))
    unknown = {obj.resource for obj in promoted if (obj.resource.api_version, obj.resource.kind) not in known}
    definitions = await _plan_definitions(federation, unknown, application.cluster_objects, shared)
    steps = []
    if count := len(promoted) + len(shared):
        steps.append(f"Take over {pluralize(count, 'object')} from {cluster}, without restarting a Pod.")
        steps += [f"Give the standby these cluster-scoped objects: {_titles(shared)}."] if shared else []
        limits.append(f"From now on, change the application at the federation, which reverts changes in {cluster}.")
    verb = "Copy" if takeover.keeps_records else "Move"
    steps += [f"{verb} the history of the Helm release {name} to the federation." for name in contents.releases]
    steps += [f"Define {name_of(each)} at the federation. The standby needs its own operator." for each in definitions]
    limits += await _missing_issuers(federation, objects)
    return replace(takeover, definitions=definitions, promotions=promotions, steps=steps, limits=limits)


def _titles(objects: Sequence[Object]) -> str:
    return ", ".join(sorted(map(title_of, objects)))


async def _check_records(federation: ApiClient, cluster: str, records: Sequence[Object]) -> None:
    for record in records:
        release, namespace = labels_of(record).get("name"), key_of(record).namespace
        if (status := labels_of(record).get("status", "")).startswith(("pending", "uninstalling")):
            revisions = [labels_of(each) for each in records if labels_of(each).get("name") == release]
            if labels_of(record) is max(revisions, key=lambda labels: labels.get("version", "").zfill(10)):
                why = f"the Helm release {release} in {cluster} has the status {status}"
                raise rejected(why, "Wait until Helm has finished, or run `helm rollback` there.")
        stored = await get_or_none(federation, _record_kind(record), name_of(record), namespace=namespace)
        if stored is not None and stored.get("data") != record["data"]:
            why = f"both the federation and {cluster} have a Helm release {release}, with different histories"
            raise rejected(why, f"Delete the outdated records, which have the labels owner=helm,name={release}.")


async def _check_new(promoter: Promoter, obj: Promoted, *, is_resumed: bool) -> None:
    cluster = promoter.cluster
    if is_managed(obj.live):
        return
    if not is_resumed and await get_or_none(
        promoter.federation, obj.resource, obj.ref.name, namespace=obj.ref.namespace
    ):
        why = f"{cluster} has its own {obj.ref}, and the federation has another one"
        raise rejected(why, "Delete the one that the application does not use, or make them equal.")
    if changed := await promoter.difference(obj):
        why = f"taking over {obj.ref} from {cluster} would change its {changed}"
        raise rejected(why, f"Label it {LOCAL}=true to leave it out, and create it in the standby yourself.")


async def _plan_shared(
    promoter: Promoter, objects: tuple[Promoted, ...], namespace: str, clusters: Sequence[str]
) -> Promotion:
    name = f"{namespace[:50].rstrip('-')}-releases"
    earlier = await get_or_none(promoter.federation, CLUSTER_PROPAGATION_POLICIES, name)
    for obj in objects:
        await _check_new(promoter, obj, is_resumed=selector_for(obj.template) in selectors_of(earlier))
    selectors = [*selectors_of(earlier)]
    selectors += [selector for obj in objects if (selector := selector_for(obj.template)) not in selectors]
    policy = pin(name, name, "", selectors, clusters, 0)
    return Promotion(promoter.cluster, "", objects, None, (policy,), (earlier,) if earlier else ())


async def _plan_definitions(
    federation: ApiClient, unknown: set[Resource], available: Sequence[Object], promoted: Sequence[Object]
) -> list[Object]:
    definitions = []
    for kind in sorted(unknown, key=lambda kind: kind.qualified):
        found = (obj for obj in available if obj["kind"] == DEFINITIONS.kind and name_of(obj) == kind.qualified)
        if (definition := next(found, None)) is None or await get_or_none(federation, DEFINITIONS, kind.qualified):
            why = f"the federation does not serve {kind.kind} in {kind.api_version}"
            raise rejected(why, f"Define that version there, or label these objects {LOCAL}=true to leave them out.")
        if definition not in promoted:
            definitions.append(_local_definition(definition, kind.version))
    return definitions


async def _missing_issuers(federation: ApiClient, objects: Sequence[Object]) -> list[str]:
    named = {annotations_of(obj).get(ISSUER, "") for obj in objects if group_of(obj["apiVersion"])} - {""}
    known = map(name_of, await list_all(federation, issuers_in(GROUP))) if named else ()
    text = "The federation lacks the CertificateIssuer {}. Create it there, or its certificates are not renewed."
    return [text.format(name) for name in sorted(named.difference(known))]
