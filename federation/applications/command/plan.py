"""Reads the federation and its members, and plans the protection of a namespace. Changes nothing."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

import msgspec

from cluster.api.quota import is_terminal
from cluster.api.resources import NAMESPACES
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.carrying.table import LOCAL
from cluster.data.applications.finished_jobs import JOBS, is_finished_job
from cluster.data.applications.hooks import unrun_hooks
from cluster.data.applications.selection import Application, list_all, read_application
from cluster.data.applications.workloads import effective_pod
from cluster.data.backups.history.lines import Consistency
from cluster.data.errors import BackupError
from cluster.data.kinds import SCHEDULES, WORKLOADS, kind_of
from cluster.machinery.names import dns_label
from cluster.machinery.objects import Object, copy_object, labels_of, name_of
from cluster.machinery.status_errors import Invalid
from federation.api.records.state import DataState
from federation.api.refs import ref_of, ref_of_template
from federation.api.resources import (
    CLUSTER_PROPAGATION_POLICIES,
    PLACEMENTS,
    PROPAGATION_POLICIES,
    PROTECTED_APPLICATIONS,
)
from federation.applications.command import claims, sites, snapshots
from federation.applications.command.bucket import RepositoryPlan, plan_receivers, plan_repository
from federation.applications.command.check import check_container
from federation.applications.command.claims import ClaimPlan, Converter, MissingClass
from federation.applications.command.contents import operated_objects
from federation.applications.command.drill_limits import isolation_limits
from federation.applications.command.options import Options, rejected, with_options
from federation.applications.command.own_schedules import OwnSchedule, running_schedules
from federation.applications.command.risks import risk_limits
from federation.applications.command.saving import Saving, plan_saving
from federation.applications.command.services import service_limits
from federation.applications.command.takeover import Takeover, plan_takeover
from federation.applications.decisions.findings import Installation
from federation.applications.decisions.planning import running_clusters
from federation.applications.description import objects, settings, spec
from federation.applications.members.addresses import read_shared_fate
from federation.applications.state.reading import read_states
from federation.errors import UnreachableError
from federation.membership.abilities import abilities_of
from federation.membership.retention.marks import is_managed
from federation.migration.pinned_policies import is_pin, title_of
from federation.migration.promote import Promoter
from federation.placement.members import member_of
from federation.placement.not_propagated import SHADOW, is_propagated
from federation.placement.policies import propagation_policy_of
from federation.placement.record import record_of
from federation.placement.volumes.patterns import is_service_workload, may_have_data


@dataclass(frozen=True, slots=True)
class Federation:
    client: ApiClient
    clusters: Mapping[str, Object]
    members: Mapping[str, ApiClient]
    """Those for which there is a client."""
    installation: Installation = field(default_factory=Installation)

    @property
    def ready(self) -> dict[str, ApiClient]:
        return {name: client for name, client in self.members.items() if member_of(self.clusters[name]).ready}


@dataclass(frozen=True, kw_only=True, slots=True)
class Stored:
    """What the federation has in the namespace."""

    namespace: Object | None
    application: Object | None
    """The ProtectedApplication whose spec names it."""
    policy: Object | None
    schedule: Object | None
    other_policies: Sequence[Object]
    placements: Sequence[Object]
    workloads: Sequence[Object]
    data: DataState | None
    """The state of the schedule's data."""

    @property
    def cluster(self) -> str:
        """The cluster with the data, if that is known."""
        return self.data.cluster if self.data else ""

    @property
    def has_copy(self) -> bool:
        return bool(self.data and self.data.standby and self.data.standby.time)

    @property
    def clusters_with_claims(self) -> set[str]:
        with_data = {ref_of(workload) for workload in self.workloads if may_have_data(workload)}
        placed = (each for each in self.placements if ref_of_template(each) in with_data)
        return set[str]().union(*(running_clusters(record_of(each)) for each in placed))


@dataclass(frozen=True, kw_only=True, slots=True)
class Plan:
    options: Options
    primary: str
    standbys: Sequence[str]
    stored: Stored = field(repr=False)
    namespace: Object | None
    """None if the federation has it."""
    protection: spec.Protection
    policy: Object
    schedule: Object
    """Both as the federation derives them from the protection."""
    repository: RepositoryPlan
    notifications: Object | None = field(repr=False)
    receivers: Sequence[str]
    takeover: Takeover
    saving: Saving
    own_schedules: Sequence[OwnSchedule]
    claims: Sequence[ClaimPlan]
    classes: Sequence[MissingClass]
    is_warm: bool
    """Whether a standby can keep a copy of all claims, after the conversions that were asked for."""
    limits: Sequence[str]

    @property
    def convertible(self) -> list[str]:
        return [claim.name for claim in self.claims if claim.downtime]


async def read_stored(client: ApiClient, namespace: str) -> Stored:
    """Raises WrongInputError if something else protects the namespace, or ApiError."""
    if problems := dns_label(namespace):
        raise rejected(f"{namespace!r} is not the name of a namespace: {problems[0]}", "Correct it.")
    policies = await list_all(client, PROPAGATION_POLICIES, namespace)
    own = next((policy for policy in policies if name_of(policy) == namespace), None)
    schedule = await get_or_none(client, SCHEDULES, namespace, namespace=namespace)
    others = [policy for policy in policies if name_of(policy) not in (namespace, objects.pin_name(namespace))]
    placements = await list_all(client, PLACEMENTS, namespace)
    foreign = [name_of(policy) for policy in policies if objects.data_of(policy) and not objects.is_own(policy)]
    foreign += [
        each["spec"].get("policy", "")
        for each in placements
        if "data" in each["spec"] and each["spec"].get("policy") != f"{namespace}/{namespace}"
    ]
    if foreign:
        why = f"the policy {foreign[0]} already fails over data in namespace {namespace}"
        raise rejected(why, "Change that policy instead. `federate status` shows whether it protects the application.")
    for kind, obj in ((PROPAGATION_POLICIES, own), (SCHEDULES, schedule)):
        if obj is not None and not objects.is_own(obj):
            why = f"{kind.kind} {namespace}/{namespace} exists, and this command has not written it"
            raise rejected(why, f"Rename it, or label it {objects.PROTECTION}=true to let this command change it.")
    return Stored(
        namespace=await get_or_none(client, NAMESPACES, namespace),
        application=spec.describing(namespace, await list_all(client, PROTECTED_APPLICATIONS)),
        policy=own,
        schedule=schedule,
        other_policies=[*others, *await list_all(client, CLUSTER_PROPAGATION_POLICIES)],
        placements=placements,
        data=next(iter((await read_states(client, placements)).values()), None),
        workloads=[obj for kind in WORKLOADS for obj in await list_all(client, kind, namespace, f"!{SHADOW}")],
    )


async def make_plan(federation: Federation, options: Options, converter: Converter) -> Plan:
    """Raises FederateError or ApiError."""
    client, name = federation.client, options.namespace
    stored = await read_stored(client, name)
    _require_federated(name, stored)
    primary, standbys, keeps_clusters = await _choose_clusters(federation, options, stored)
    member, clusters = federation.members[primary], [primary, *standbys]
    reachable = {each: federation.members[each] for each in standbys if each in federation.ready}
    application = await _read_application(member, name)
    priority = _priority(stored)
    pin_priority = None if stored.cluster else priority + 1
    promoter, ready = Promoter(client, primary, member), {each: federation.ready.get(each) for each in clusters}
    takeover = await plan_takeover(promoter, options, application, stored.workloads, ready, pin_priority)
    contents = takeover.contents
    unread = _unread_limits(application, takeover, primary)

    abilities = {each: abilities_of(federation.clusters[each]) for each in clusters}
    warm = {each for each in standbys if abilities[each].warm_standby}
    planned = await claims.plan_claims(member, application)
    limits = [limit for each in abilities.values() for limit in each.limits]
    is_warm = abilities[primary].warm_standby and bool(warm)
    if is_warm:
        planned = await claims.with_conversions(
            planned, member, primary, application, converter, is_requested=options.convert
        )
    copied = [claim for claim in planned if not claim.omitted]
    is_warm = is_warm and all(claim.is_local_copy or (options.convert and claim.downtime) for claim in copied)
    if is_warm and (why := await _why_cold(federation, warm & reachable.keys(), {c.storage_class for c in copied})):
        is_warm, limits = False, [*limits, f"No standby can be warm, because {why}."]

    workloads = [*stored.workloads, *(obj for obj in contents.promoted if obj["kind"] in _WORKLOAD_KINDS)]
    templates = [each for obj in workloads for each in obj["spec"].get("volumeClaimTemplates") or ()]
    allows_snapshots = not is_warm and snapshots.allows_snapshots(options, stored.schedule)
    repository = await plan_repository(client, [member, *reachable.values()], options, stored.schedule)
    check = check_container(options, workloads, stored.schedule)
    operated, chosen = operated_objects([*application.objects, *application.pods]), options
    if operated and options.drills is not False:
        limits.append(
            f"A drill does not start {', '.join(operated)}. If the other workloads need that, add --no-drill."
        )
        if options.drills is None and not (stored.schedule or check or any(map(is_service_workload, workloads))):
            limits[-1] = f"There is no drill, because it would not start {', '.join(operated)}. --check adds one."
            chosen = replace(options, drills=False)
    saving, before = plan_saving(takeover, stored.schedule, workloads), _earlier_settings(name, stored, repository)
    takes_snapshots = allows_snapshots and any(claim.is_cloned for claim in copied)
    clusters = objects.named_clusters(stored.policy) if keeps_clusters else clusters
    protection = msgspec.structs.replace(
        with_options(before, chosen, check, is_new=not objects.data_of(stored.policy), takes_snapshots=takes_snapshots),
        cluster=clusters[0] if clusters else "",
        standbys=tuple(clusters[1:]),
        warm_standby=is_warm or stored.has_copy,  # turning it off would delete the copy and its recovery points
        fencing=all(each.fencing for each in abilities.values()),
        claims=tuple(sorted({*before.claims, *contents.claims})),
        secrets=tuple(sorted({*before.secrets, *contents.secrets})),
        saved_objects=tuple(sorted({*before.saved_objects, *saving.entries})),
        priority=priority if stored.policy and priority > stored.policy["spec"]["priority"] else before.priority,
    )
    protection = objects.with_defaults(protection, stored.policy, ())
    _require_attainable_limit(protection, planned)
    policy = objects.policy_object(protection, name, options.group, stored.policy, stored.other_policies)
    schedule = objects.schedule_object(protection, name, stored.schedule)
    await _require_accepted(client, policy)
    if protection.drill.enabled:
        limits += isolation_limits(workloads, (federation.clusters[each] for each in standbys))
    site = federation.clusters[primary], member, reachable.values()
    shared = await read_shared_fate(federation.installation, *site, repository.url)
    exposing = [*contents.promoted, *filter(is_managed, application.objects)]
    limits += await risk_limits(client, federation.installation, shared, exposing)
    limits += await service_limits(member, reachable, options, stored.schedule)
    notifications, receivers = await plan_receivers(client, options)
    limits += _replaced_fields(protection, options, stored)
    limits += [*unread, *_hook_limits([*application.pods, *stored.workloads], schedule, is_warm=is_warm)]
    classes = await claims.missing_classes(member, reachable, copied, templates, warm)
    if allows_snapshots:
        with_snapshots = await snapshots.standbys_with_snapshots(reachable, copied, classes)
        limits += snapshots.snapshot_limits(schedule["spec"], copied, primary, with_snapshots)
    return Plan(
        options=options,
        primary=primary,
        standbys=standbys,
        stored=stored,
        namespace=None if stored.namespace else takeover.namespace,
        protection=protection,
        policy=policy,
        schedule=schedule,
        repository=repository,
        notifications=notifications,
        receivers=receivers,
        takeover=takeover,
        saving=saving,
        own_schedules=await running_schedules({primary: member, **reachable}, name),
        claims=planned,
        classes=classes,
        is_warm=is_warm,
        limits=[*limits, *contents.limits, *_host_paths(workloads), *_outranking(stored, priority)],
    )


_WORKLOAD_KINDS = frozenset(kind.kind for kind in WORKLOADS)


def _earlier_settings(name: str, stored: Stored, repository: RepositoryPlan) -> spec.Protection:
    """Return what the spec has for the namespace, or else the defaults, with the planned repository."""
    secret = repository.secret.name
    bucket = spec.Bucket(repository.url, "" if secret == spec.secret_name(name) else secret)
    if stored.application is not None:
        return msgspec.structs.replace(spec.protection_in(stored.application, name), bucket=bucket)
    return spec.Protection(bucket, drill=spec.Drill(enabled=not stored.schedule or "drill" in stored.schedule["spec"]))


def _replaced_fields(protection: spec.Protection, options: Options, stored: Stored) -> Iterator[str]:
    """Name what changes in objects that no spec has described, because their settings are not carried over."""
    if stored.application is None and objects.data_of(stored.policy) and stored.schedule:
        found = settings.changes(protection, options.namespace, options.group, stored.policy, stored.schedule)
        for kind, fields in zip(("policy", "schedule"), found, strict=True):
            if paths := ", ".join(each.path for each in fields):
                yield f"No spec has the earlier settings, so these fields of the {kind} get new values: {paths}."


def _require_federated(name: str, stored: Stored) -> None:
    namespace = stored.namespace or {"metadata": {"name": name}}
    if name != "default" and not is_propagated({"apiVersion": "v1", "kind": "Namespace", **namespace}):
        advice = f"Remove its label {LOCAL}." if LOCAL in labels_of(namespace) else "Use another namespace."
        raise rejected(f"the federation does not propagate namespace {name}", advice)
    if namespace["metadata"].get("deletionTimestamp"):
        raise rejected(f"namespace {name} is being deleted", "Wait until it is gone.")
    require_no_operation(name, stored)


def require_no_operation(namespace: str, stored: Stored) -> None:
    """Raises WrongInputError."""
    if stored.data and (operation := stored.data.operation):
        title = f"DataOperation {operation.namespace or namespace}/{operation.name}"
        raise rejected(f"{title} has not finished", "Wait until it has.")


async def _choose_clusters(federation: Federation, options: Options, stored: Stored) -> tuple[str, Sequence[str], bool]:
    """Return the cluster with the data, the standbys, and whether the stored policy already names them."""
    for name in filter(None, (options.cluster, *options.standbys)):
        if name not in federation.clusters:
            raise rejected(f"the federation has no member named {name}", "List the members with `federate status`.")
    presence = await sites.read_presence(federation.ready, options.namespace)
    current = stored.cluster
    passed_over = sites.ineligible(federation.clusters, stored.namespace)
    primary = sites.choose_primary(
        options, presence, {current} if current else stored.clusters_with_claims, passed_over
    )
    if primary not in presence:
        why = f"{primary} is not Ready"
        raise UnreachableError("nothing was changed", why=why, next_step="Check `federate status`.")
    if not (abilities := abilities_of(federation.clusters[primary])).backups:
        raise rejected(abilities.limits[0].rstrip("."), "Then repeat this command.")
    if stored.policy and objects.data_of(stored.policy) and not options.standbys:
        groups = propagation_policy_of(stored.policy).affinities
        members = list(map(member_of, federation.clusters.values()))
        selected = list(dict.fromkeys(each.name for group in groups for each in members if group.matches(each)))
        if primary in selected and len(selected) > 1 and (current or selected[0] == primary):
            return primary, [name for name in selected if name != primary], True
    return primary, sites.choose_standbys(options, primary, federation.clusters, presence, passed_over), False


async def _read_application(member: ApiClient, name: str) -> Application:
    """A namespace that the member lacks is empty."""
    identity = {"apiVersion": "v1", "kind": "Namespace"}
    if (namespace := await get_or_none(member, NAMESPACES, name)) is None:
        return Application({**identity, "metadata": {"name": name}}, [], [], [])
    try:
        found = await read_application(member, name, with_excluded=True)
    except BackupError as error:
        raise rejected(error.why, "Repeat the command when it is available.") from error
    if found.warnings:
        raise rejected(f"some objects are {found.warnings[0]}", "Give the federation these permissions.")
    # Finished Jobs were read in the form in which they are created elsewhere.
    jobs = {name_of(job): job for job in await list_all(member, JOBS, name)}
    objects = [obj | jobs.get(name_of(obj), {}) if is_finished_job(obj) else obj for obj in found.objects]
    return replace(found, namespace={**identity, **namespace}, objects=objects)


def _unread_limits(application: Application, takeover: Takeover, cluster: str) -> list[str]:
    """Raises WrongInputError if the plan would lack objects that the application is known to have."""
    if lacking := application.lacks(map(kind_of, takeover.releases.current)):
        why = f"the application has objects of {', '.join(lacking)}, and {cluster} cannot list {application.unread}"
        raise rejected(why, "Repeat the command when it can.")
    remedy = "If the application has such objects, repeat this command when it can."
    return [f"{cluster} cannot list {application.unread}. {remedy}"] if application.unread else []


def _hook_limits(users: Sequence[Object], schedule: Object, *, is_warm: bool) -> Iterator[str]:
    runs_hooks = schedule["spec"].get("consistency") != Consistency.STOPPED
    active = [obj for obj in users if not is_terminal(obj)]
    if hooks := unrun_hooks(active, runs_hooks):
        yield f"In backups, {hooks}."
    if is_warm and runs_hooks and hooks != unrun_hooks(active, runs_hooks=False):
        yield "Hooks run only for backups. The warm standby gets instant copies without them."


def _priority(stored: Stored) -> int:
    """A policy that the user has put above the protection stays there. One of a later promotion does not."""
    lower = [policy for policy in stored.other_policies if stored.policy is None or is_pin(policy)]
    return max(stored.policy["spec"]["priority"] if stored.policy else 0, objects.priority_above(lower))


def _outranking(stored: Stored, priority: int) -> list[str]:
    used = {placement["spec"].get("policy") for placement in stored.placements}
    lines = []
    for policy in stored.other_policies:
        if (parsed := propagation_policy_of(policy)).key not in used:
            continue
        if parsed.priority >= priority:
            lines.append(f"{title_of(policy)} takes precedence, so its objects do not follow the data.")
        elif not is_pin(policy):
            lines.append(f"{title_of(policy)} no longer places the objects of this namespace.")
    return lines


def _host_paths(workloads: Sequence[Object]) -> list[str]:
    return [
        f"{workload['kind']} {name_of(workload)} mounts {volume['hostPath']['path']} of its node, which is not copied."
        for workload in workloads
        for volume in effective_pod(workload)["spec"].get("volumes") or ()
        if "hostPath" in volume
    ]


async def _why_cold(federation: Federation, standbys: Collection[str], classes: Collection[str]) -> str:
    """Return why none of the standbys has room for instant copies."""
    reasons = []
    for name in sorted(standbys) if classes else ():
        has_no_node = member_of(federation.clusters[name]).capacity.nodes == 0
        why = await claims.why_no_instant_space(federation.members[name], name)
        reasons.append(f"{name} has no node" if has_no_node else why)
    return "; ".join(reasons) if all(reasons) else ""


def _require_attainable_limit(protection: spec.Protection, planned: Sequence[ClaimPlan]) -> None:
    if why := settings.why_limit_is_unattainable(protection):
        convert = ", or add --convert" * (not protection.warm_standby and any(claim.downtime for claim in planned))
        raise rejected(why, f"Specify --max-loss {settings.minimum_loss(protection)}s or more{convert}.")


async def _require_accepted(client: ApiClient, policy: Object) -> None:
    trial = {**copy_object(policy), "metadata": {"generateName": "trial-", "namespace": "default"}}
    if objects.group_of(trial):
        objects.data_of(trial)["group"] = sorted({"default", *objects.group_of(trial)[:2]})
    try:
        await client.create(PROPAGATION_POLICIES, trial, params={"dryRun": "All"})
    except Invalid as error:
        raise rejected(str(error), "Correct the policy.") from error
