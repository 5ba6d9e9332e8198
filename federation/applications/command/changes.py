"""Carries out a plan. Each step can be repeated after an interruption."""

import contextlib
from collections.abc import Callable, Mapping

from cluster.api.resources import NAMESPACES, SECRETS
from cluster.client.rest import ApiClient
from cluster.machinery.status_errors import AlreadyExists, NotFound
from federation.api.resources import PROPAGATION_POLICIES
from federation.applications.command.declaring import declare, wait_for_policy, wait_until_applied
from federation.applications.command.own_schedules import suspend
from federation.applications.command.plan import Federation, Plan
from federation.applications.command.writing import put
from federation.applications.description.objects import pin_name
from federation.applications.description.spec import Protection


async def execute(
    federation: Federation, plan: Plan, fallback: Mapping[str, Protection], report: Callable[[str], None]
) -> None:
    """Carry out the plan of one namespace. `fallback` is for `declare`. Raises Refused, Unfinished or ApiError."""
    client, namespace = federation.client, plan.options.namespace
    if plan.namespace is not None:
        with contextlib.suppress(AlreadyExists):
            await client.create(NAMESPACES, plan.namespace)
    await plan.takeover.execute(report)
    for missing in plan.classes:
        await missing.create(federation.members[missing.cluster])
    if plan.stored.schedule is not None:  # another bucket needs its keys first
        await _write_access(client, plan)
    own = await declare(client, namespace, plan.protection, plan.options.group, fallback)
    await wait_for_policy(client, own, namespace)
    with contextlib.suppress(NotFound):
        await client.delete(PROPAGATION_POLICIES, pin_name(namespace), namespace=namespace)
    if plan.stored.schedule is None:  # without the policy, another one could take the keys to all members
        await _write_access(client, plan)
    await wait_until_applied(client, own)
    for each in plan.own_schedules:
        await suspend(federation.members[each.cluster], namespace, each.name)


async def _write_access(client: ApiClient, plan: Plan) -> None:
    for resource, obj, field in plan.saving.access:
        await put(client, resource, obj, field)
    for secret in filter(None, (*await plan.repository.obtain_secrets(), plan.notifications)):
        await put(client, SECRETS, secret, "data")
