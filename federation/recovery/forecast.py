"""Predicts what `--adopt` would do beyond keeping what runs: the values that it guesses, and new copies. Pure."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from cluster.machinery.objects import Object
from federation.api.refs import Ref, group_of
from federation.membership.retention.marks import NAMESPACE
from federation.placement.confined_secrets import USER_KINDS, User, confined, secrets_of, user_kinds
from federation.placement.dependencies import dependencies_of
from federation.placement.members import READY, Member
from federation.placement.plan import plan
from federation.placement.plans import PlanInput
from federation.placement.policies import CURRENT
from federation.placement.record import assignment_of
from federation.placement.roles.extensions import BINDINGS
from federation.placement.secret_uses import named_secrets, needed_in
from federation.placement.standby_objects import can_follow_data, policy_with_standbys
from federation.placement.tenancy.allowed_clusters import restricted
from federation.placement.volumes.usage import usage_of
from federation.placement.workloads import BACKUP_SCHEDULE
from federation.recovery.adoption import adoption_of
from federation.recovery.compare import Comparison
from federation.recovery.differences import differences_of
from federation.recovery.survey import Survey

_SECRET = ("", "Secret")


@dataclass(frozen=True, slots=True)
class Forecast:
    uncertain: Mapping[Ref, Sequence[str]]
    """The fields whose values in the lost templates cannot be known."""
    new_copies: Mapping[Ref, Sequence[str]]
    """The members that have no copy, and would get one that the store does not assign to them."""


def forecast(surveyed: Survey, prefer: Sequence[str] = ()) -> Forecast:
    running = {comparison.ref: comparison for comparison in surveyed.objects if comparison.copies}
    adoptions = {ref: adoption_of(comparison, prefer) for ref, comparison in running.items()}
    templates = {ref: adoption.template for ref, adoption in adoptions.items()}
    namespaces = surveyed.namespaces | {ref.name: obj for ref, obj in templates.items() if ref[:2] == NAMESPACE}
    # A member that cannot take an object now may take it later.
    members = {name: replace(member, phase=READY, kinds=None) for name, member in surveyed.members.items()}
    users = _users_of_secrets(templates, running)
    planned: dict[Ref, set[str]] = {ref: set() for ref in running}
    for ref, template in templates.items():
        namespace = namespaces.get(ref.name if ref[:2] == NAMESPACE else ref.namespace)
        clusters = _planned(running[ref], template, namespace, members, running, users.get(ref, ()))
        needed = [
            Ref(group_of(dependency.api_version), dependency.kind, dependency.namespace, dependency.name)
            for dependency in dependencies_of(template)
        ]
        for follower in planned.keys() & {ref, Ref(*NAMESPACE, "", ref.namespace), *needed, *named_secrets(template)}:
            planned[follower] |= clusters
    new = {ref: sorted(planned[ref] - {*running[ref].copies, *running[ref].recorded}) for ref in sorted(running)}
    return Forecast(
        {ref: adoptions[ref].uncertain for ref in sorted(running) if adoptions[ref].uncertain},
        {ref: clusters for ref, clusters in new.items() if clusters},
    )


def _users_of_secrets(templates: Mapping[Ref, Object], running: Mapping[Ref, Comparison]) -> dict[Ref, list[User]]:
    """Return the objects that decide where each Secret goes, with their policies."""
    users: dict[Ref, list[User]] = {}
    for ref in (ref for ref in templates if ref[:2] in USER_KINDS):
        for secret in (Ref(*_SECRET, ref.namespace, name) for name in secrets_of(templates[ref])):
            if secret in templates and ref[:2] in user_kinds(templates[secret]):
                users.setdefault(secret, []).append((templates[ref], running[ref].policy))
    return users


def _may_have_readers(secret: Ref, running: Iterable[Ref]) -> bool:
    """A role binding may send the Secret to the clusters of any workload, so all of them are listed then."""
    return any(ref[:2] in BINDINGS and ref.namespace in ("", secret.namespace) for ref in running)


def _planned(
    comparison: Comparison,
    template: Object,
    namespace: Object | None,
    members: Mapping[str, Member],
    running: Mapping[Ref, Comparison],
    users: Sequence[User],
) -> set[str]:
    if comparison.template is not None and not any(differences_of(comparison)):
        return set(comparison.running)
    held = tuple(assignment_of(comparison.running[name]) for name in sorted(comparison.running))
    plan_input = PlanInput(held=held, autoscaled=any(assignment.initial is not None for assignment in held))
    is_secret = comparison.ref[:2] == _SECRET
    own = confined(template, comparison.policy, users, members.values(), comparison.running) if is_secret else None
    policy = restricted(own or policy_with_standbys(template, comparison.policy, members.values()), namespace, members)
    schedule = running.get(Ref(*BACKUP_SCHEDULE, comparison.ref.namespace, policy.failover.backup_schedule))
    if schedule is not None and own is None and can_follow_data(template) and not policy.failover.replicates(template):
        return set(schedule.running)  # after a failover, the data is not in the policy's first choice
    usage = usage_of(template, ((each.kind, each.name) for each in dependencies_of(template)))
    if usage.claims and policy.volumes == CURRENT and not policy.failover.replicates(template):
        return set(comparison.running)
    planned = {assignment.cluster for assignment in plan(template, members.values(), policy, plan_input).assignments}
    if is_secret and own is None and not policy.key and not _may_have_readers(comparison.ref, running):
        return planned & {*needed_in(template), *comparison.running}
    return planned
