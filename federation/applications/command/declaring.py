"""Writes the specs of ProtectedApplications, and waits for their controller. Functions raise ApiError or Unfinished."""

from collections.abc import Callable, Collection, Mapping, Sequence

from msgspec.structs import replace

from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.selection import list_all
from cluster.machinery.objects import Object, key_of
from cluster.machinery.status_errors import AlreadyExists, NotFound
from cluster.waiting import Wait
from federation.api.records.application import has_new_spec, spec_error
from federation.api.resources import PROPAGATION_POLICIES, PROTECTED_APPLICATIONS
from federation.applications.command.writing import FEDERATE
from federation.applications.description.objects import data_of
from federation.applications.description.spec import Protection, describing, namespaces_of, protection_in, spec_for
from federation.migration.progress import Unfinished

_ATTEMPTS, _SECONDS, _POLL_SECONDS = 3, 60, 0.2


def application_object(own: str, protections: Mapping[str, Protection]) -> Object:
    head = {"apiVersion": PROTECTED_APPLICATIONS.api_version, "kind": PROTECTED_APPLICATIONS.kind}
    return {**head, "metadata": {"name": own, "namespace": own}, "spec": spec_for(own, protections)}


def home_of(applications: Sequence[Object], namespaces: Collection[str], preferred: str) -> str:
    """Return the namespace whose object describes these. One that has a spec keeps it."""
    declared = (key_of(each).namespace for each in applications if each.get("spec"))
    return min((name for name in declared if name in namespaces), default=preferred)


async def declare(
    client: ApiClient, namespace: str, wanted: Protection, group: Collection[str], fallback: Mapping[str, Protection]
) -> str:
    """
    Write the settings of one namespace, and the clusters of its group, and return the namespace of the object.

    The group's other namespaces keep their settings. Without any, they get their `fallback`, or are left out.
    """
    applications, protections = await list_all(client, PROTECTED_APPLICATIONS), dict(fallback)
    protections |= {name: protection_in(each, name) for name in group if (each := describing(name, applications))}
    protections[namespace] = wanted
    own = home_of(applications, protections, namespace)
    if wanted.cluster:
        protections[own] = replace(protections[own], cluster=wanted.cluster, standbys=wanted.standbys)
    await write_spec(client, own, protections)
    for each in applications:
        if each.get("spec") and key_of(each).namespace in protections.keys() - {own}:
            await clear_spec(client, key_of(each).namespace)
    return own


async def separate(client: ApiClient, application: Object, namespace: str, *, stays_protected: bool) -> None:
    """Take a namespace out of the object's spec. That is changed last, so that an interruption loses no setting."""
    own = key_of(application).namespace
    others = {name: protection_in(application, name) for name in namespaces_of(application)}
    alone = {namespace: others.pop(namespace)}
    specs = {own if own in others else min(others): others} if others else {}
    specs |= {namespace: alone} if stays_protected else {}
    for name in sorted(specs, key=lambda name: name == own):
        await write_spec(client, name, specs[name])
    if own not in specs:
        await clear_spec(client, own)
    for name in specs:
        await wait_until_applied(client, name)


async def clear_spec(client: ApiClient, name: str) -> None:
    await client.patch(PROTECTED_APPLICATIONS, name, {"spec": None}, namespace=name, field_manager=FEDERATE)


async def write_spec(client: ApiClient, name: str, protections: Mapping[str, Protection]) -> None:
    wanted = application_object(name, protections)
    for attempts_left in reversed(range(_ATTEMPTS)):
        try:
            await _replace_spec(client, name, wanted)
        except (AlreadyExists, NotFound):  # the federation creates and deletes objects without a spec too
            if not attempts_left:
                raise
        else:
            return


async def _replace_spec(client: ApiClient, name: str, wanted: Object) -> None:
    if (stored := await get_or_none(client, PROTECTED_APPLICATIONS, name, name)) is None:
        await client.create(PROTECTED_APPLICATIONS, wanted, params={"fieldManager": FEDERATE})
    elif stored.get("spec") != wanted["spec"]:
        patch = [{"op": "add", "path": "/spec", "value": wanted["spec"]}]
        await client.patch(
            PROTECTED_APPLICATIONS, name, patch, namespace=name, patch_type="json", field_manager=FEDERATE
        )
    elif spec_error(stored):  # as a new spec, it also covers a namespace that was created again
        again = {"status": {"observedGeneration": 0}}
        await client.patch(PROTECTED_APPLICATIONS, name, again, namespace=name, subresource="status")


async def wait_until_applied(client: ApiClient, own: str) -> None:
    await _wait(client, own, own, lambda application, _: not (has_new_spec(application) or spec_error(application)))


async def wait_for_policy(client: ApiClient, own: str, namespace: str) -> None:
    await _wait(client, own, namespace, lambda _, policy: bool(data_of(policy)))


async def _wait(client: ApiClient, own: str, namespace: str, is_done: Callable[[Object, Object | None], bool]) -> None:
    async def obstacle() -> str:
        application = await client.get(PROTECTED_APPLICATIONS, own, namespace=own)
        if is_done(application, await get_or_none(client, PROPAGATION_POLICIES, namespace, namespace)):
            return ""
        return spec_error(application) or "the federation's controller manager has not read it"

    if why := await Wait(_SECONDS, _POLL_SECONDS).last_obstacle(obstacle):
        raise Unfinished(f"the spec of ProtectedApplication {own}/{own} is not applied, because {why}")
