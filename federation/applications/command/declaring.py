"""Writes the settings of protected namespaces to the spec of their ProtectedApplication. Functions raise ApiError."""

from collections.abc import Sequence

from cluster.client.discovery import preferred_resources
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.kinds import SCHEDULES
from cluster.earlier_releases import for_releases_until
from cluster.machinery.objects import Object, annotations_of, key_of
from cluster.machinery.status_errors import AlreadyExists, Invalid, NotFound
from federation.api.resources import PROPAGATION_POLICIES, PROTECTED_APPLICATIONS
from federation.applications.description.objects import data_of
from federation.applications.description.spec import WRITTEN_BY_COMMAND, protection_of, spec_for
from federation.applications.description.writing import FEDERATE

_ATTEMPTS = 3


@for_releases_until("0.5.0")
async def _is_served(client: ApiClient) -> bool:
    return any(each.qualified == PROTECTED_APPLICATIONS.qualified for each in (await preferred_resources(client))[0])


async def _declared(client: ApiClient, namespaces: Sequence[str]) -> list[Object]:
    stored = [await get_or_none(client, PROTECTED_APPLICATIONS, name, name) for name in sorted(namespaces)]
    return [each for each in stored if each and each.get("spec")]


async def _clear_spec(client: ApiClient, application: Object) -> None:
    name = key_of(application).name
    await client.patch(PROTECTED_APPLICATIONS, name, {"spec": None}, namespace=name, field_manager=FEDERATE)


async def undeclare(client: ApiClient, namespace: str) -> None:
    """Remove the spec in this namespace, so that the federation does not protect it again or return it to a group."""
    for application in await _declared(client, [namespace]):
        await _clear_spec(client, application)


async def declare(client: ApiClient, namespaces: Sequence[str], preferred: str = "") -> None:
    """Give one application the spec of its namespaces' objects. The object that has a spec keeps it."""
    protections = {}
    for name in namespaces:
        policy, schedule = [await get_or_none(client, kind, name, name) for kind in (PROPAGATION_POLICIES, SCHEDULES)]
        if policy and schedule and data_of(policy):
            protections[name] = protection_of(policy, schedule)
    if not protections or not await _is_served(client):
        return
    declared = await _declared(client, list(protections))
    own = key_of(declared[0]).namespace if declared else preferred if preferred in protections else min(protections)
    for other in declared[1:]:
        await _clear_spec(client, other)
    spec = spec_for(own, protections)
    for attempts_left in reversed(range(_ATTEMPTS)):
        try:
            await _write_spec(client, own, spec)
        except (AlreadyExists, Invalid, NotFound):  # the federation creates and deletes objects without a spec too
            if not attempts_left:
                raise
        else:
            return


async def _write_spec(client: ApiClient, name: str, spec: Object) -> None:
    stored = await get_or_none(client, PROTECTED_APPLICATIONS, name, name)
    stored = stored or await client.create(PROTECTED_APPLICATIONS, {"metadata": {"name": name, "namespace": name}})
    if stored.get("spec") != spec:
        uid, generation = stored["metadata"]["uid"], stored["metadata"]["generation"]
        annotations = {**annotations_of(stored), WRITTEN_BY_COMMAND: f"{uid}/{generation + 1}"}
        patch = [
            {"op": "test", "path": "/metadata/uid", "value": uid},
            {"op": "add", "path": "/metadata/annotations", "value": annotations},
            {"op": "add", "path": "/spec", "value": spec},
        ]
        await client.patch(
            PROTECTED_APPLICATIONS, name, patch, namespace=name, patch_type="json", field_manager=FEDERATE
        )
