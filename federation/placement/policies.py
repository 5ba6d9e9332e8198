"""
Parses propagation and override policies, and selects the ones that apply to an object. Pure.

An invalid policy carries its error in `fault`, and planning with it changes nothing (see plan.py).
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from cluster.data.leases.timers import Timers
from cluster.machinery.labels import Selector, selector_of
from cluster.machinery.objects import Object
from federation.placement.affinity import EVERYWHERE, Affinity, affinity_of
from federation.placement.rollout.stages import NO_STAGES, Stages, stages_of
from federation.placement.tenancy.author_rights import UNCHECKED, AuthorRights, rights_of
from federation.placement.waits import waits_of

DUPLICATED, DIVIDED = "Duplicated", "Divided"
WEIGHTED, CAPACITY, AGGREGATED = "Weighted", "Capacity", "Aggregated"
GRACEFULLY, DIRECTLY, NEVER = "Gracefully", "Directly", "Never"
CURRENT, ALLOW_EMPTY, ALLOW_ANY = "Current", "AllowEmpty", "AllowAny"
"""The values of `placement.volumes`."""
KEEP_DELETED, KEEP_DELETED_SECONDS = "keepDeletedSeconds", 7 * 86400
_NAMED, _LABELLED, _ALL = 2, 1, 0
_ANY_KIND = -3
"""Added to the specificity of a selector of all kinds, so that every other selector wins."""
EVERYTHING: Object = {"apiVersion": "*", "kind": "*"}
"""The entry of a propagation policy's `resourceSelectors` that selects namespaced objects of all kinds."""


@dataclass(frozen=True, slots=True)
class ObjectSelector:
    """Selects objects of a kind by name, by labels, or all of them."""

    api_version: str
    kind: str
    namespace: str = ""
    name: str = ""
    labels: Selector | None = None
    is_any_kind: bool = False

    def specificity(self, template: Object) -> int | None:
        """Return how specifically it selects the object (name, then labels, then kind), or None if it does not."""
        # Ignore the version. An object is served in several, and users do not control which one is read.
        metadata = template.get("metadata") or {}
        if self.is_any_kind:
            specificity = self._of_metadata(metadata) if metadata.get("namespace") else None
            return None if specificity is None else specificity + _ANY_KIND
        if self.kind != template.get("kind") or _group(self.api_version) != _group(template.get("apiVersion") or ""):
            return None
        return self._of_metadata(metadata)

    def _of_metadata(self, metadata: Object) -> int | None:
        if self.namespace and self.namespace != metadata.get("namespace"):
            return None
        if self.name:
            return _NAMED if self.name == metadata.get("name") else None
        if self.labels is None:
            return _ALL
        return _LABELLED if self.labels.matches(metadata.get("labels")) else None


@dataclass(frozen=True, slots=True)
class Weight:
    """The weight of matching clusters in a division, and the minimum and maximum replicas for each."""

    clusters: Affinity
    weight: int
    minimum: int = 0
    maximum: int | None = None


@dataclass(frozen=True, slots=True)
class Spread:
    """A spread constraint: groups clusters by a field or label and bounds the number of groups used."""

    by: str = "cluster"
    """cluster, region, zone or provider. Empty if `label` is set."""
    label: str = ""
    minimum: int = 0
    maximum: int | None = None


@dataclass(frozen=True, slots=True)
class Division:
    """How replicas are distributed across clusters."""

    mode: str = DIVIDED
    preference: str = WEIGHTED
    weights: tuple[Weight, ...] = ()
    """A cluster gets the highest weight that matches it. Without any weights, every cluster has weight 1."""
    rebalance: bool = False
    """Whether running replicas may be moved."""


@dataclass(frozen=True, slots=True)
class WarmStandby:
    interval_seconds: int
    bytes_per_second: int | None
    recovery_hours: int = 24
    """How far back the recovery points reach."""
    recovery_percent: int = 150
    """What all copies of a claim may hold together, as a share of its size."""


@dataclass(frozen=True, slots=True)
class Replication:
    """The objects that also run in the standbys, because they replicate their own data."""

    selectors: tuple[ObjectSelector, ...]
    fresh: str = ""
    """A CEL expression. Without one, a replica is fresh while it is ready."""

    def selects(self, template: Object) -> bool:
        return any(selector.specificity(template) is not None for selector in self.selectors)


@dataclass(frozen=True, slots=True)
class Objectives:
    loss_seconds: int | None
    recovery_seconds: int | None
    delay_seconds: int
    """How long after the last contact a failover can switch at the earliest."""


@dataclass(frozen=True, slots=True)
class Failover:
    """The failover timers and the failback setting."""

    toleration_seconds: int = 30
    grace_period_seconds: int | None = None
    """How long a copy waits for its replacement. None waits until the replacement is ready."""
    failback: bool = True
    unready_seconds: int | None = None
    """Pods that are unready for this long in a healthy cluster move to another. None disables this."""
    purge: str = GRACEFULLY
    """How a copy is removed from a cluster that is lost, tainted or has unready Pods."""
    backup_schedule: str = ""
    """The BackupSchedule whose data the objects follow. Empty if they fail over without data."""
    max_backup_age_seconds: int | None = None
    lease: Timers | None = None
    """None without fencing."""
    warm_standby: WarmStandby | None = None
    replication: Replication | None = None
    objectives: Objectives | None = None
    keep_deleted_seconds: int = KEEP_DELETED_SECONDS
    """How long a deletion can be undone."""
    group: tuple[str, ...] = ()
    """The namespaces that fail over together, with the policy's own."""

    def replicates(self, template: Object) -> bool:
        """Return whether the standbys run the object too, as a replica."""
        return self.replication is not None and self.replication.selects(template)


@dataclass(frozen=True, slots=True)
class PropagationPolicy:
    """A parsed propagation policy. The defaults select every ready cluster and divide replicas evenly."""

    name: str = ""
    namespace: str = ""
    """Empty for a cluster-scoped policy."""
    kind: str = "PropagationPolicy"
    created: str = ""
    """RFC 3339 as written by the server, so the strings sort chronologically."""
    selectors: tuple[ObjectSelector, ...] = ()
    priority: int = 0
    preempts: bool = True
    """Whether it takes over objects that another policy has placed."""
    lazy_spec: Object | None = None
    """The spec, if the policy is lazy. It then applies to a placed object only when that object changes."""
    affinities: tuple[Affinity, ...] = (EVERYWHERE,)
    """Affinity groups in order. A group is used when no cluster in an earlier group is eligible."""
    overflow: bool = False
    """Whether groups are combined, so that replicas overflow to the next group."""
    tolerations: tuple[Object, ...] = ()
    spread: tuple[Spread, ...] = ()
    together_by: str = ""
    """Label key. Workloads in the namespace with the same value go to the same clusters."""
    apart_by: str = ""
    """Label key. Workloads in the namespace with the same value never share a cluster."""
    division: Division = Division()
    schedules_replicas: bool = False
    """Whether the policy has `replicaScheduling`, which overrides the role of an object."""
    cron_jobs: str = ""
    """Once or InEachCluster. If empty, the CronJob's concurrency policy decides."""
    volumes: str = CURRENT
    """On which claims a workload that has data may start in another cluster."""
    propagate_dependencies: bool = True
    overwrite: bool = False
    """Whether conflicting unmanaged objects in members are overwritten."""
    delete_with_policy: bool = False
    suspended: bool = False
    suspended_in: tuple[str, ...] = ()
    """Clusters to which propagation is suspended."""
    failover: Failover = Failover()
    rollout: Stages = NO_STAGES
    rights: AuthorRights = UNCHECKED
    fault: str = ""
    """Why the policy is invalid, if it is."""

    @property
    def key(self) -> str:
        """The namespace/name used in Placement.spec.policy. Empty for the default policy."""
        return f"{self.namespace}/{self.name}" if self.namespace else self.name


DEFAULT_POLICY = PropagationPolicy()


@dataclass(frozen=True, slots=True)
class OverrideRule:
    clusters: Affinity
    overriders: Object = field(default_factory=dict)
    """As in the OverridePolicy: image, command, args, env, labels, annotations, field, plaintext."""
    variables: bool = False
    """Whether values may contain variables such as ${cluster.name}."""
    data_role: str = ""
    """Primary or Standby, if the rule applies only where the object's data is, or only elsewhere."""


@dataclass(frozen=True, slots=True)
class OverridePolicy:
    """A parsed override policy: per-cluster changes to objects."""

    name: str = ""
    namespace: str = ""
    kind: str = "OverridePolicy"
    created: str = ""
    selectors: tuple[ObjectSelector, ...] = ()
    """If empty, selects every object in the namespace, or in the federation."""
    rules: tuple[OverrideRule, ...] = ()
    rights: AuthorRights = UNCHECKED
    fault: str = ""


def propagation_policy_of(policy: Object) -> PropagationPolicy:
    """Parse a PropagationPolicy or ClusterPropagationPolicy. Errors are returned in `fault`."""
    spec, metadata = policy.get("spec") or {}, policy["metadata"]
    placement = spec.get("placement") or {}
    failover = spec.get("failover") or {}
    fault = ""
    selectors: tuple[ObjectSelector, ...] = ()
    affinities: tuple[Affinity, ...] = (EVERYWHERE,)
    division, rollout, replication = Division(), NO_STAGES, None
    try:
        selectors = _selectors(spec, metadata.get("namespace") or "", any_kind=True)
        groups = placement.get("clusterAffinities") or [placement.get("clusterAffinity")]
        affinities = tuple(affinity_of(group) for group in groups)
        division = _division(placement.get("replicaScheduling") or {})
        rollout = stages_of(spec.get("rollout"))
        if fields := (failover.get("data") or {}).get("replication"):
            replication = Replication(_selectors(fields, metadata.get("namespace") or ""), fields.get("fresh") or "")
    except (ValueError, KeyError, TypeError) as error:
        fault = f"{_title(policy)} cannot be used: {error}"
    return PropagationPolicy(
        name=metadata["name"],
        namespace=metadata.get("namespace") or "",
        kind=policy.get("kind") or "PropagationPolicy",
        created=metadata.get("creationTimestamp") or "",
        selectors=selectors,
        priority=spec.get("priority") or 0,
        preempts=spec.get("preemption") != "Never",
        lazy_spec=spec if spec.get("activation") == "Lazy" else None,
        affinities=affinities,
        overflow=bool(placement.get("overflow")),
        tolerations=tuple(placement.get("clusterTolerations") or ()),
        together_by=_group_label(placement, "affinity"),
        apart_by=_group_label(placement, "antiAffinity"),
        spread=tuple(_spread(constraint) for constraint in placement.get("spreadConstraints") or ()),
        division=division,
        rollout=rollout,
        schedules_replicas="replicaScheduling" in placement,
        cron_jobs=placement.get("cronJobs") or "",
        volumes=placement.get("volumes") or CURRENT,
        propagate_dependencies=spec.get("propagateDependencies", True),
        overwrite=spec.get("conflictResolution") == "Overwrite",
        delete_with_policy=spec.get("deletionPolicy") == "Delete",
        suspended=bool(spec.get("suspend")),
        suspended_in=tuple(sorted(set(spec.get("suspendIn") or ()))),
        failover=Failover(
            (waits := waits_of(failover)).toleration,
            failover.get("gracePeriodSeconds"),
            failover.get("failback", True),
            failover.get("unreadySeconds"),
            failover.get("purge") or GRACEFULLY,
            (failover.get("data") or {}).get("backupSchedule") or "",
            (failover.get("data") or {}).get("maxAgeSeconds"),
            waits.lease,
            _warm_standby((failover.get("data") or {}).get("warmStandby")),
            replication,
            _objectives(failover, waits.delay),
            (failover.get("data") or {}).get(KEEP_DELETED, KEEP_DELETED_SECONDS),
            tuple(sorted((failover.get("data") or {}).get("group") or ())),
        ),
        rights=rights_of(policy),
        fault=fault,
    )


def _objectives(failover: Object, delay: int) -> Objectives | None:
    data = failover.get("data") or {}
    if (spec := data.get("objectives")) is None:
        return None
    return Objectives(spec.get("lossSeconds"), spec.get("recoverySeconds"), delay)


def _warm_standby(spec: Object | None) -> WarmStandby | None:
    if spec is None:
        return None
    points = spec.get("recoveryPoints") or {}
    limits = points.get("hours", 24), points.get("spacePercent", 150)
    return WarmStandby(spec.get("intervalSeconds", 5), spec.get("bytesPerSecond"), *limits)


def override_policy_of(policy: Object) -> OverridePolicy:
    """Parse an OverridePolicy or ClusterOverridePolicy. Errors are returned in `fault`."""
    spec, metadata = policy.get("spec") or {}, policy["metadata"]
    fault = ""
    selectors: tuple[ObjectSelector, ...] = ()
    rules: tuple[OverrideRule, ...] = ()
    try:
        selectors = _selectors(spec, metadata.get("namespace") or "")
        rules = tuple(
            OverrideRule(
                affinity_of(rule.get("targetCluster")),
                rule.get("overriders") or {},
                bool(rule.get("variables")),
                rule.get("dataRole") or "",
            )
            for rule in spec.get("overrideRules") or ()
        )
    except (ValueError, KeyError, TypeError) as error:
        fault = f"{_title(policy)} cannot be used: {error}"
    return OverridePolicy(
        name=metadata["name"],
        namespace=metadata.get("namespace") or "",
        kind=policy.get("kind") or "OverridePolicy",
        created=metadata.get("creationTimestamp") or "",
        selectors=selectors,
        rules=rules,
        rights=rights_of(policy),
        fault=fault,
    )


def policy_for(template: Object, policies: Iterable[PropagationPolicy], incumbent: str = "") -> PropagationPolicy:
    """
    Return the policy that applies to an object, or DEFAULT_POLICY if none selects it.

    `incumbent` is the key of the policy that placed it. While that still selects the object, non-preempting policies
    are ignored.

    The order is: higher priority; namespaced before cluster-scoped, so that a namespace's owner stays in control;
    selection by name, then labels, then kind; the older policy; the name. A cluster-scoped policy with a positive
    priority always wins over the policies of tenants.
    """
    fitting = [
        (policy, specificity) for policy in policies if (specificity := _specificity(policy, template)) is not None
    ]
    if any(not policy.namespace and policy.priority > 0 for policy, _ in fitting):
        fitting = [
            candidate for candidate in fitting if not candidate[0].namespace or candidate[0].rights.administrator
        ]
    if any(policy.key == incumbent for policy, _ in fitting):
        fitting = [candidate for candidate in fitting if candidate[0].preempts or candidate[0].key == incumbent]
    if not fitting:
        return DEFAULT_POLICY
    return min(
        fitting,
        key=lambda candidate: (-candidate[0].priority, not candidate[0].namespace, -candidate[1], *_age(candidate[0])),
    )[0]


def overrides_for(template: Object, policies: Iterable[OverridePolicy]) -> tuple[OverridePolicy, ...]:
    """
    Return all override policies that select an object, in application order. Later ones take precedence.

    Cluster-scoped policies come before namespaced ones. Within each, the order is less specific first, then older
    first, then by name.
    """
    fitting = [
        (policy, specificity) for policy in policies if (specificity := _specificity(policy, template)) is not None
    ]
    fitting.sort(key=lambda candidate: (bool(candidate[0].namespace), candidate[1], *_age(candidate[0])))
    return tuple(policy for policy, _ in fitting)


def _specificity(policy: PropagationPolicy | OverridePolicy, template: Object) -> int | None:
    if policy.namespace and policy.namespace != (template.get("metadata") or {}).get("namespace"):
        return None
    overrides = isinstance(policy, OverridePolicy)
    scores = [score for selector in policy.selectors if (score := selector.specificity(template)) is not None]
    best = max(scores, default=-1 if overrides and not policy.selectors else None)
    if best is None or not policy.rights.covers(template, namespaced=bool(policy.namespace), overrides=overrides):
        return None
    return best


def _age(policy: PropagationPolicy | OverridePolicy) -> tuple[str, str]:
    return policy.created, policy.name


def _group(api_version: str) -> str:
    return api_version.rpartition("/")[0]


def _title(policy: Object) -> str:
    metadata = policy["metadata"]
    namespace = metadata.get("namespace")
    return f"{policy.get('kind') or 'policy'} {namespace + '/' if namespace else ''}{metadata['name']}"


def is_any_kind(selector: Object) -> bool:
    return all(selector.get(field) == value for field, value in EVERYTHING.items())


def _selectors(spec: Object, namespace: str, *, any_kind: bool = False) -> tuple[ObjectSelector, ...]:
    selectors = []
    for entry in spec.get("resourceSelectors") or ():
        labels = entry.get("labelSelector")
        selectors.append(
            ObjectSelector(
                entry["apiVersion"],
                entry["kind"],
                # A namespaced policy ignores this field and applies only to its own namespace.
                "" if namespace else entry.get("namespace") or "",
                entry.get("name") or "",
                selector_of(labels) if labels else None,
                any_kind and is_any_kind(entry),
            )
        )
    return tuple(selectors)


def _group_label(placement: Object, side: str) -> str:
    return ((placement.get("workloadAffinity") or {}).get(side) or {}).get("groupByLabelKey") or ""


def _spread(fields: Object) -> Spread:
    label = fields.get("spreadByLabel") or ""
    by = "" if label else fields.get("spreadByField") or "cluster"
    return Spread(by, label, fields.get("minGroups") or 0, fields.get("maxGroups") or None)


def _division(fields: Object) -> Division:
    weights = []
    for entry in fields.get("weights") or ():
        least, most = entry.get("minReplicas") or 0, entry.get("maxReplicas")
        if most is not None and most < least:
            raise ValueError(f"a weight's maxReplicas {most} is below its minReplicas {least}")
        weights.append(Weight(affinity_of(entry.get("clusters")), entry["weight"], least, most))
    return Division(
        fields.get("mode") or DIVIDED,
        fields.get("preference") or WEIGHTED,
        tuple(weights),
        bool(fields.get("rebalance")),
    )
