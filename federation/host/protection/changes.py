"""Carries out a plan, or removes the protection. Each step can be repeated after an interruption."""

import contextlib
from collections.abc import Callable

from cluster.api.resources import NAMESPACES, SECRETS, Resource
from cluster.backups.kinds import SCHEDULES
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object, key_of
from cluster.machinery.status_errors import AlreadyExists, NotFound
from federation.api.refs import Ref
from federation.api.resources import PROPAGATION_POLICIES
from federation.host.protection.objects import data_of, unprotected_spec
from federation.host.protection.options import rejected
from federation.host.protection.plan import Federation, Plan, Stored
from federation.host.protection.takeover import pin_name
from federation.migration.progress import Placed, until
from federation.migration.promote import POLICY_SECONDS

_FIELD_MANAGER = "federate"


async def _put(client: ApiClient, resource: Resource, wanted: Object, field: str) -> None:
    """Create the object, or replace one field. Only the values that change get this command as their manager."""
    (namespace, name), params = key_of(wanted), {"fieldManager": _FIELD_MANAGER}
    if (live := await get_or_none(client, resource, name, namespace)) is None:
        await client.create(resource, wanted, params=params)
    elif not json_equal(live.get(field), wanted[field]):
        patch = [{"op": "add", "path": f"/{field}", "value": wanted[field]}]
        await client.patch(resource, name, patch, namespace=namespace, patch_type="json", field_manager=_FIELD_MANAGER)


async def execute(federation: Federation, plan: Plan, report: Callable[[str], None]) -> None:
    """Raises Refused, Unfinished or ApiError."""
    client, namespace = federation.client, plan.options.namespace
    if plan.namespace is not None:
        with contextlib.suppress(AlreadyExists):
            await client.create(NAMESPACES, plan.namespace)
    await plan.takeover.execute(report)
    for missing in plan.classes:
        await missing.create(federation.members[missing.cluster])
    await _put(client, PROPAGATION_POLICIES, plan.policy, "spec")
    with contextlib.suppress(NotFound):
        await client.delete(PROPAGATION_POLICIES, pin_name(namespace), namespace=namespace)
    for secret in filter(None, (*plan.repository.secrets, plan.notifications)):
        await _put(client, SECRETS, secret, "data")

    def lacks_policy(placed: Placed) -> str:
        is_placed = placed.record is not None and placed.record.policy == f"{namespace}/{namespace}"
        return "" if is_placed else "the new policy has not taken effect"

    if plan.stored.schedule is None:  # without its policy, it would take the keys to all members
        credentials = Ref("", SECRETS.kind, namespace, plan.schedule["spec"]["repository"]["secretName"])
        await until(client, [credentials], lacks_policy, POLICY_SECONDS)
    await _put(client, SCHEDULES, plan.schedule, "spec")


def removal_steps(namespace: str, stored: Stored) -> list[str]:
    """Return nothing if the namespace is not protected. Raises WrongInputError."""
    if operation := stored.data.get("operation"):
        raise rejected(f"DataOperation {namespace}/{operation['name']} has not finished", "Wait until it has.")
    steps = []
    if data_of(stored.policy):
        steps.append(f"Keep the application in {_home(stored)}, without a failover.")
        steps.append("Delete the standby's copy and its recovery points.")
    if stored.schedule is not None:
        repository = stored.schedule["spec"]["repository"]
        steps.append(f"Stop the backups and drills. The backups stay in {repository['url']}/{namespace}.")
        steps.append(
            f"Keep the claims, and the repository's password in Secret {namespace}/{repository['secretName']}."
        )
    return steps


def _home(stored: Stored) -> str:
    """Raises WrongInputError."""
    first = ((stored.policy or {})["spec"].get("placement", {}).get("clusterAffinities") or [{}])[0].get("clusterNames")
    is_unstarted = not stored.data or stored.data.get("isNew")
    homes = {stored.data["cluster"]} if stored.data.get("cluster") else stored.clusters_with_claims
    if len(homes := homes or set(first or () if is_unstarted and not stored.workloads else ())) != 1:
        raise rejected("no single cluster is known to have the data", "Do what `federate status` recommends first.")
    return str(homes.pop())


async def remove(client: ApiClient, namespace: str, stored: Stored) -> None:
    """The schedule goes last, so that the federation does not take this for the deletion of an application."""

    def has_data(placed: Placed) -> str:
        return "the changed policy has not taken effect" if placed.data else ""

    if stored.policy is not None and data_of(stored.policy):
        policy = {**stored.policy, "spec": unprotected_spec(stored.policy, _home(stored))}
        await _put(client, PROPAGATION_POLICIES, policy, "spec")
    await until(client, [Ref(SCHEDULES.group, SCHEDULES.kind, namespace, namespace)], has_data, POLICY_SECONDS)
    with contextlib.suppress(NotFound):
        await client.delete(SCHEDULES, namespace, namespace=namespace)
