"""Promotes what a person has declared in a member's namespace, and moves its Helm releases to the federation."""

import contextlib
import hashlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

import orjson

from cluster.api.acme.kinds import issuers_in
from cluster.api.acme.names import ISSUER
from cluster.api.pod_security import ENFORCE, PRIVILEGED, level_of
from cluster.api.resources import NAMESPACES, SECRETS, Resource
from cluster.client.discovery import served_resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.carrying.table import LOCAL, is_custom
from cluster.data.applications.changes.privileges import EXCEEDS, allow_privileged_pods, needs_privileged_level
from cluster.data.applications.changes.saved_objects import SavedObjects
from cluster.data.applications.objects import HELM_NAME, HELM_NAMESPACE
from cluster.data.applications.selection import Application, list_all
from cluster.data.applications.writers import keys_written_by, remove_keys
from cluster.data.kinds import CLAIMS, DEFINITIONS, SCHEDULES, kind_of
from cluster.machinery.names import path_segment
from cluster.machinery.objects import Object, annotations_of, key_of, name_of
from cluster.machinery.status_errors import AlreadyExists, NotFound
from cluster.waiting import Wait
from cluster.wording import pluralize
from federation.api.kinds import GROUP
from federation.api.refs import group_of, ref_of
from federation.api.resources import CLUSTER_PROPAGATION_POLICIES, PROPAGATION_POLICIES
from federation.applications.command.authors import Authors, Kinds, read_authors
from federation.applications.command.contents import Contents, is_tools_own, long_running, names_class, sort_contents
from federation.applications.command.definitions import Definitions, plan_definitions
from federation.applications.command.options import Options, rejected
from federation.applications.command.privileges import describe, namespace_template, privileged_objects
from federation.applications.command.releases import Releases, outside_objects, read_releases, record_kind
from federation.applications.description.objects import pin_name
from federation.membership.gitops import gitops_warnings
from federation.membership.retention.marks import is_managed
from federation.migration.pinned_policies import pin, selector_for, selectors_of
from federation.migration.promote import Promoted, Promoter, Promotion, Refused, awaits_handover
from federation.migration.templates import template_of
from federation.placement.dependencies import apply_order
from federation.placement.not_propagated import is_propagated_kind
from federation.placement.policies import EVERYTHING

_SECONDS = 120


@dataclass(frozen=True, kw_only=True, slots=True)
class Takeover:
    promoter: Promoter
    standbys: Mapping[str, ApiClient]
    namespace: Object
    """The template, in case the federation lacks it."""
    authors: Authors = field(repr=False)
    contents: Contents = field(repr=False)
    releases: Releases
    definitions: Definitions = field(default_factory=Definitions)
    promotions: Sequence[Promotion] = ()
    outside: Sequence[Object] = field(default=(), repr=False)
    """What the releases have outside the namespace, and what does not fail over."""
    privileged: Sequence[Object] = field(default=(), repr=False)
    limits: Sequence[str] = ()

    @property
    def taken(self) -> list[Object]:
        return [obj.template for promotion in self.promotions for obj in promotion.objects]

    def titles(self, objects: Iterable[Object]) -> str:
        return ", ".join(sorted({describe(obj, name_of(self.namespace)) for obj in objects}))

    def steps(self, *, is_converted: bool) -> Iterator[str]:
        cluster, verb = self.promoter.cluster, "Copy" if self.releases.stay else "Move"
        if self.taken:
            without = "without a further restart" if is_converted else "without restarting a Pod"
            yield f"Take over {pluralize(len(self.taken), 'object')} from {cluster}, {without}."
        if self.privileged:
            yield f"Trust {cluster} with these privileged objects: {self.titles(self.privileged)}."
        yield from (f"{verb} the history of the Helm release {name} to the federation." for name in self.releases.names)
        if local := sorted(map(name_of, self.definitions.local)):
            yield f"Define {', '.join(local)} at the federation."
        for standby, names in self.definitions.names_by_standby().items():
            yield f"Define {', '.join(names)} in {standby}. An operator outside the namespace is not copied."

    def changes_since(self, confirmed: "Takeover") -> list[str]:
        """Return the objects that the confirmed plan lacked, had in another list, or had with other privileges."""
        return sorted({title for title, _ in self._listed() ^ confirmed._listed()})

    def _listed(self) -> set[tuple[str, str]]:
        """Programs keep creating Jobs and the objects that travel, so only the kinds of those count."""
        contents, namespace = self.contents, name_of(self.namespace)
        lists = {
            "taken": [*self.taken, *self.definitions.local, *(obj for _, obj in self.definitions.missing)],
            "staying": [obj for obj in contents.staying if obj["kind"] != "Job"],
            "outside": self.outside,
        }
        listed = {(describe(obj, namespace), name) for name, objects in lists.items() for obj in objects}
        listed |= {(kind_of(obj), "saved") for obj in contents.saved if is_custom(obj)}
        listed |= {(f"Namespace {namespace}", _digest(self.namespace["metadata"].get("labels")))}
        declared = [obj for obj in (*self.privileged, *self.releases.records) if obj not in contents.saved]
        return listed | {(describe(obj, namespace), _digest(_without_counts(obj))) for obj in declared}

    async def execute(self, report: Callable[[str], None]) -> None:
        """Raises Refused after a rollback, Unfinished or ApiError."""
        federation, records = self.promoter.federation, self.releases.records
        if await allow_privileged_pods(federation, name_of(self.namespace), [self.namespace]):
            report(f"Namespace {name_of(self.namespace)} now has the Pod Security level privileged in every member.")
        for definition in self.definitions.local:
            await _create(federation, DEFINITIONS, definition)
        for standby, definition in self.definitions.missing:
            await _create(self.standbys[standby], DEFINITIONS, definition)
        for promotion in self.promotions:
            await _wait_until_served(federation, [obj.resource for obj in promotion.objects])
            await self.promoter.execute(promotion, _SECONDS)
            report(f"The federation has taken over {pluralize(len(promotion.objects), 'object')}.")
        for name in sorted({key_of(record).namespace for record in records} - {name_of(self.namespace)}):
            await _create(federation, NAMESPACES, {"metadata": {"name": name, "labels": {LOCAL: "true"}}})
        for record in records:  # the plan has compared those that exist
            await _create(federation, record_kind(record), template_of(record))
        # Helm in the member could otherwise delete the claims, and the federation would revert its upgrades.
        for record in () if self.releases.stay else records:
            (namespace, name), version = key_of(record), record["metadata"]["resourceVersion"]
            options = {"preconditions": {"resourceVersion": version}}
            with contextlib.suppress(NotFound):
                await self.promoter.member.delete(record_kind(record), name, namespace=namespace, options=options)


def _digest(value: object) -> str:
    return hashlib.sha256(orjson.dumps(value, option=orjson.OPT_SORT_KEYS)).hexdigest()


def _without_counts(obj: Object) -> Object:
    """Return the content of an object, without what an autoscaler or a conversion changes."""
    spec = obj["spec"] if isinstance(obj.get("spec"), dict) and kind_of(obj) != CLAIMS.kind else {}
    return {**obj, "metadata": None, "spec": {**spec, "replicas": None}}


async def _create(client: ApiClient, resource: Resource, obj: Object) -> None:
    with contextlib.suppress(AlreadyExists):
        await client.create(resource, obj)


async def _served(client: ApiClient) -> dict[tuple[str, str], Resource]:
    return {(resource.api_version, resource.kind): resource for resource in (await served_resources(client))[0]}


async def _wait_until_served(federation: ApiClient, kinds: Sequence[Resource]) -> None:
    async def missing() -> str:
        served = await _served(federation)
        return next((kind.kind for kind in kinds if (kind.api_version, kind.kind) not in served), "")

    if kind := await Wait(_SECONDS, 0.5).last_obstacle(missing):
        raise Refused(f"the federation does not serve {kind}")


def _promoted(objects: Sequence[Object], authors: Authors) -> tuple[Promoted, ...]:
    promoted = []
    for live in apply_order(objects):
        template, programs = template_of(live), authors.programs_in(live)
        if not str(live.get("type")).startswith("kubernetes.io/"):  # these types of Secrets are invalid without keys
            remove_keys(template, keys_written_by(live, programs.__contains__))
        if kind_of(live) == CLAIMS.kind and not names_class(live):
            template["spec"].pop("storageClassName", None)  # the claim can then be converted later
        promoted.append(Promoted(authors.kinds[live["apiVersion"], live["kind"]], live, template, programs))
    return tuple(promoted)


async def plan_takeover(
    promoter: Promoter,
    options: Options,
    application: Application,
    workloads: Sequence[Object],
    clusters: Mapping[str, ApiClient | None],
    priority: int | None,
) -> Takeover:
    """
    Plan what the federation takes from the member. Raises WrongInputError, BackupError or ApiError.

    Args:
        workloads: those that the federation has in the namespace.
        clusters: the member and its standbys, with a client for those that are ready.
        priority: None if the namespace's policy already keeps new objects in the cluster.
    """
    federation, cluster, member, name = promoter.federation, promoter.cluster, promoter.member, options.namespace
    kinds, known = await _served(member), await _served(federation)
    releases = await read_releases(federation, cluster, member, known | kinds, application.objects)
    authors = await read_authors(member, kinds, name, [*application.objects, *application.pods])
    released = {(kind_of(obj), name_of(obj)) for obj in releases.current if key_of(obj).namespace == name}
    authors = replace(authors, released=released).with_workloads(long_running(application.objects), workloads)
    federated = set(map(name_of, await list_all(federation, SECRETS, name)))
    namespace, dropped = namespace_template(application.namespace, privileged=options.privileged)
    running = [*application.objects, *application.pods]
    if options.privileged and not level_of(namespace) and any(map(needs_privileged_level, running)):
        namespace["metadata"].setdefault("labels", {})[ENFORCE] = PRIVILEGED  # its cluster has that default
    limits = gitops_warnings(application.objects, cluster)
    if level_of(namespace) == PRIVILEGED and not level_of(await get_or_none(federation, NAMESPACES, name)):
        limits.append("The namespace gets the Pod Security level privileged in every member.")
    if dropped and not await get_or_none(federation, NAMESPACES, name):
        limits.append(
            f"The standby's namespace does not get the labels {', '.join(dropped)}, because a label can grant access. "
            "If the application needs them, add them at the federation."
        )
    takeover = Takeover(
        promoter=promoter,
        standbys={each: client for each, client in clusters.items() if client and each != cluster},
        namespace=namespace,
        authors=authors,
        contents=sort_contents(application.objects, authors, federated),
        releases=releases,
        limits=limits,
    )
    takeover = await _with_promotions(takeover, application, list(clusters), priority)
    takeover = await _with_definitions(takeover, application.objects, known)
    return await _checked(takeover, is_trusted=options.privileged)


async def _with_promotions(
    takeover: Takeover, application: Application, clusters: Sequence[str], priority: int | None
) -> Takeover:
    promoter, authors, namespace = takeover.promoter, takeover.authors, name_of(takeover.namespace)
    federation, cluster = promoter.federation, promoter.cluster
    shared, outside = await _release_objects(takeover, application)
    earlier = await get_or_none(federation, PROPAGATION_POLICIES, pin_name(namespace), namespace=namespace)
    objects = [
        obj for obj in takeover.contents.promoted if is_propagated_kind(authors.kinds[obj["apiVersion"], obj["kind"]])
    ]
    if earlier:  # an interrupted run may not have handed over the fields of the objects that it has promoted
        objects += [obj for obj in application.objects if awaits_handover(obj, authors.programs_in(obj))]
    promoted, promotions, limits = _promoted(objects, authors), [], [*takeover.limits]
    for obj in promoted:
        await _check_new(promoter, obj, is_resumed=earlier is not None)
    if shared:
        promotions.extend(await _plan_shared(promoter, _promoted(shared, authors), namespace, clusters))
    if promoted:
        policy = pin(pin_name(namespace), pin_name(namespace), namespace, [EVERYTHING], [cluster], priority or 0)
        pins, before = (policy,) if priority is not None else (), (earlier,) if earlier else ()
        promotions.append(Promotion(cluster, namespace, promoted, None, pins, before))
    if promotions:
        limits.append(f"From now on, change the application at the federation, which reverts changes in {cluster}.")
    if outside:
        limits.append(f"Helm has these outside the namespace, and they do not fail over: {takeover.titles(outside)}.")
    limits += await _missing_issuers(federation, objects)
    return replace(takeover, promotions=promotions, outside=outside, limits=limits)


async def _release_objects(takeover: Takeover, application: Application) -> tuple[list[Object], list[Object]]:
    """Return the cluster-scoped objects of the releases to take over, and the other ones outside the namespace."""
    namespace, found, outside = (
        name_of(takeover.namespace),
        {ref_of(obj): obj for obj in application.cluster_objects},
        [],
    )
    for obj in outside_objects(takeover.releases, namespace):
        resource = takeover.authors.kinds.get((obj["apiVersion"], obj["kind"]))
        if ref_of(obj) in found:
            continue
        if resource is None or resource.namespaced or obj["kind"] == "PersistentVolume" or path_segment(name_of(obj)):
            outside.append(obj)
        elif live := await get_or_none(takeover.promoter.member, resource, name_of(obj)):
            found[ref_of(obj)] = {**live, "apiVersion": obj["apiVersion"], "kind": obj["kind"]}
    releases = {(namespace, name) for name in takeover.releases.names}
    return [
        obj
        for obj in found.values()
        if (annotations_of(obj).get(HELM_NAMESPACE), annotations_of(obj).get(HELM_NAME)) in releases
        if not is_managed(obj)
    ], outside


async def _with_definitions(takeover: Takeover, objects: Sequence[Object], known: Kinds) -> Takeover:
    promoter, kinds = takeover.promoter, takeover.authors.kinds
    own = (*takeover.taken, *takeover.contents.saved, *filter(is_managed, objects))
    used = {group_of(obj["apiVersion"]) for obj in own if is_custom(obj) and not is_tools_own(obj)}
    used.update(takeover.releases.groups)
    unknown = {kinds[kind] for kind in {(obj["apiVersion"], obj["kind"]) for obj in takeover.taken} - known.keys()}
    promoted = [name_of(obj) for obj in takeover.taken if obj["kind"] == DEFINITIONS.kind]
    planned = await plan_definitions(promoter.federation, promoter.member, takeover.standbys, used, unknown, promoted)
    return replace(takeover, definitions=planned)


async def _checked(takeover: Takeover, *, is_trusted: bool) -> Takeover:
    """Return the takeover with its privileged objects. Raises WrongInputError if it has some and is not trusted."""
    promoter, releases, namespace = takeover.promoter, takeover.releases, name_of(takeover.namespace)
    schedule = await get_or_none(promoter.federation, SCHEDULES, namespace, namespace) or {"spec": {}}
    accepted = SavedObjects.of(schedule["spec"]).kinds
    saved = {kind_of(obj): obj for obj in takeover.contents.saved if is_custom(obj) and kind_of(obj) not in accepted}
    # A chart may have its own Namespace, whose labels a rollback would set.
    described = [obj for obj in releases.described if not _is_plain_namespace(obj, namespace)]
    objects = [*takeover.taken, *saved.values(), *described]
    new = {kind_of(obj) for obj in objects}
    missing = [obj for _, obj in takeover.definitions.missing]
    objects += [obj for obj in missing if is_trusted or f"{obj['spec']['names']['kind']}.{obj['spec']['group']}" in new]
    privileged = await privileged_objects(promoter.federation, takeover.standbys.values(), takeover.namespace, objects)
    privileged += [*releases.unreadable, *(obj for obj in releases.records if key_of(obj).namespace != namespace)]
    if is_trusted:
        return replace(takeover, privileged=privileged)
    if privileged:
        why = f"the application in {promoter.cluster}, or a revision in Helm, {EXCEEDS}: {takeover.titles(privileged)}"
        raise rejected(why, f"If you trust {promoter.cluster} with that, add --privileged.")
    limits = [
        f"{cluster} lacks the CRDs {', '.join(names)}. Install their operator there, or add --privileged to copy them."
        for cluster, names in takeover.definitions.names_by_standby().items()
    ]
    unconfirmed = set(map(name_of, missing))
    definitions = Definitions([obj for obj in takeover.definitions.local if name_of(obj) not in unconfirmed])
    return replace(takeover, definitions=definitions, limits=[*takeover.limits, *limits])


def _is_plain_namespace(obj: Object, name: str) -> bool:
    labels = obj["metadata"].get("labels") or {}
    return (kind_of(obj), name_of(obj)) == (NAMESPACES.kind, name) and labels in ({}, {"name": name})


async def _check_new(promoter: Promoter, obj: Promoted, *, is_resumed: bool) -> None:
    cluster = promoter.cluster
    if is_managed(obj.live):
        return
    if not is_resumed and await get_or_none(
        promoter.federation, obj.resource, obj.ref.name, namespace=obj.ref.namespace
    ):
        why = f"{cluster} has its own {obj.ref}, and the federation has another one"
        if obj.ref.kind == CLAIMS.kind:
            raise rejected(why, f"Make them equal. Do not delete either: the claim in {cluster} may have the data.")
        raise rejected(why, "Delete the one that the application does not use, or make them equal.")
    if changed := await promoter.difference(obj):
        why = f"taking over {obj.ref} from {cluster} would change its {changed}"
        raise rejected(why, f"Label it {LOCAL}=true to leave it out, and create it in the standby yourself.")


async def _plan_shared(
    promoter: Promoter, objects: tuple[Promoted, ...], namespace: str, clusters: Sequence[str]
) -> list[Promotion]:
    """Plan the CRDs first, because the federation must serve the kinds of the other objects."""
    name = f"{namespace[:50].rstrip('-')}-releases"
    earlier = await get_or_none(promoter.federation, CLUSTER_PROPAGATION_POLICIES, name)
    for obj in objects:
        await _check_new(promoter, obj, is_resumed=selector_for(obj.template) in selectors_of(earlier))
    promotions, definitions = [], tuple(obj for obj in objects if obj.ref.kind == DEFINITIONS.kind)
    for batch in filter(None, (definitions, tuple(obj for obj in objects if obj not in definitions))):
        selectors = [*selectors_of(earlier)]
        selectors += [selector for obj in batch if (selector := selector_for(obj.template)) not in selectors]
        policy = pin(name, name, "", selectors, clusters, 0)
        promotions.append(Promotion(promoter.cluster, "", batch, None, (policy,), (earlier,) if earlier else ()))
        earlier = policy
    return promotions


async def _missing_issuers(federation: ApiClient, objects: Sequence[Object]) -> list[str]:
    named = {annotations_of(obj).get(ISSUER, "") for obj in objects if group_of(obj["apiVersion"])} - {""}
    known = map(name_of, await list_all(federation, issuers_in(GROUP))) if named else ()
    text = "The federation lacks the CertificateIssuer {}. Create it there, or its certificates are not renewed."
    return [text.format(name) for name in sorted(named.difference(known))]
