"""Carries out a plan. Each step can be repeated after an interruption."""

import contextlib
from collections.abc import Callable

from cluster.api.resources import NAMESPACES, SECRETS
from cluster.data.kinds import SCHEDULES
from cluster.machinery.status_errors import AlreadyExists, NotFound
from federation.api.refs import Ref
from federation.api.resources import PROPAGATION_POLICIES
from federation.applications.command.own_schedules import suspend
from federation.applications.command.plan import Federation, Plan
from federation.applications.command.takeover import pin_name
from federation.applications.description.writing import put
from federation.migration.progress import Placed, until
from federation.migration.promote import POLICY_SECONDS


async def execute(federation: Federation, plan: Plan, report: Callable[[str], None]) -> None:
    """Raises Refused, Unfinished, FederateError or ApiError."""
    client, namespace = federation.client, plan.options.namespace
    if plan.namespace is not None:
        with contextlib.suppress(AlreadyExists):
            await client.create(NAMESPACES, plan.namespace)
    await plan.takeover.execute(report)
    for missing in plan.classes:
        await missing.create(federation.members[missing.cluster])
    await put(client, PROPAGATION_POLICIES, plan.policy, "spec")
    with contextlib.suppress(NotFound):
        await client.delete(PROPAGATION_POLICIES, pin_name(namespace), namespace=namespace)
    for resource, obj, field in plan.saving.access:
        await put(client, resource, obj, field)
    for secret in filter(None, (*await plan.repository.obtain_secrets(), plan.notifications)):
        await put(client, SECRETS, secret, "data")

    def lacks_policy(placed: Placed) -> str:
        is_placed = placed.record is not None and placed.record.policy == f"{namespace}/{namespace}"
        return "" if is_placed else "the new policy has not taken effect"

    if plan.stored.schedule is None:  # without its policy, it would take the keys to all members
        credentials = Ref("", SECRETS.kind, namespace, plan.schedule["spec"]["repository"]["secretName"])
        await until(client, [credentials], lacks_policy, POLICY_SECONDS)
    await put(client, SCHEDULES, plan.schedule, "spec")
    for each in plan.own_schedules:
        await suspend(federation.members[each.cluster], namespace, each.name)
