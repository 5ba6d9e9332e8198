"""
Makes the spec of each ProtectedApplication say what its policies and schedules have, so that no edit is reverted.

Up to 0.6.0, those objects decided, and before it, there was no spec. An application whose objects no spec can describe
is left without one, like a handwritten policy.
"""

import contextlib
import logging
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cluster.api.resources import NAMESPACES, Resource
from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all, list_if_served
from cluster.data.kinds import SCHEDULES
from cluster.machinery.objects import Key, Object, key_of, name_of
from cluster.machinery.status_errors import Invalid, NotFound
from cluster.version import version_numbers
from federation.api.records.application import has_new_spec
from federation.api.resources import CLUSTERS, PROPAGATION_POLICIES, PROTECTED_APPLICATIONS
from federation.applications.command.declaring import application_object, clear_spec, home_of, write_spec
from federation.applications.description import objects, settings
from federation.applications.description.spec import (
    Bucket,
    Drill,
    Protection,
    namespaces_of,
    protection_in,
    secret_name,
)
from federation.membership.fleet import Fleet
from federation.placement.tenancy.author_rights import rights_of
from federation.upgrades.change import Change
from federation.upgrades.store_version import read_version

log = logging.getLogger(__name__)

_Pair = tuple[Object, Object]
"""The policy and the schedule of a namespace."""


class NewSpec(NamedTuple):
    namespace: str
    protections: Mapping[str, Protection] | None
    """Empty if the object is left without a spec, and None if its spec stays and changes the objects."""
    text: str
    """The line for the upgrade's plan."""


async def check(fleet: Fleet) -> list[Change]:
    """Return a line for each spec that the conversion will write or remove, or that will change its objects."""
    if version_numbers((await read_version(fleet.federation)).version) > version_numbers("0.6.0"):
        return []
    return [Change(each.text) for each in await plan_specs(fleet.federation)]


async def convert_specs(federation: ApiClient) -> None:
    for name, protections, _ in await plan_specs(federation):
        if protections is not None and not (protections and await _is_written(federation, name, protections)):
            with contextlib.suppress(NotFound):
                await clear_spec(federation, name)


async def _is_written(federation: ApiClient, name: str, protections: Mapping[str, Protection]) -> bool:
    """Write a spec, and return whether it is accepted. A rejected one must not keep the controllers from starting."""
    try:
        await write_spec(federation, name, protections)
    except Invalid as error:
        log.warning("ProtectedApplication %s/%s is left without a spec: %s", name, name, error)
        return False
    return True


async def plan_specs(federation: ApiClient) -> list[NewSpec]:
    """Return the specs that have to change, or that change their objects. Raises ApiError."""
    applications = [each for each in await list_if_served(federation, PROTECTED_APPLICATIONS) if each.get("spec")]
    policies, schedules = [await _own_objects(federation, kind) for kind in (PROPAGATION_POLICIES, SCHEDULES)]
    names = {
        name_of(each) for each in await list_all(federation, NAMESPACES) if "deletionTimestamp" not in each["metadata"]
    }
    pairs = {
        name: (policy, schedules[name])
        for name, policy in policies.items()
        if name in names and name in schedules and objects.data_of(policy)
    }
    return list(_new_specs(applications, pairs, await list_all(federation, CLUSTERS)))


async def _own_objects(federation: ApiClient, kind: Resource) -> dict[str, Object]:
    listed = filter(objects.is_own, await list_if_served(federation, kind))
    return {name_of(each): each for each in listed if key_of(each) == Key(name_of(each), name_of(each))}


def _new_specs(
    applications: Sequence[Object], pairs: Mapping[str, _Pair], clusters: Sequence[Object]
) -> Iterator[NewSpec]:
    """Leave the specs that are current, that their author is waiting for, or that already give their objects."""
    differing = [
        each
        for each in applications
        if "namespaceUIDs" not in (each.get("status") or {}) and _difference(each, pairs, clusters)
    ]
    outdated = [each for each in differing if not has_new_spec(each)]
    for each in differing:
        if has_new_spec(each) and not pairs.keys().isdisjoint(namespaces_of(each)):
            own, why = key_of(each).namespace, _difference(each, pairs, clusters)
            text = f"ProtectedApplication {own}/{own} has a spec that is not applied yet. It will replace any edits"
            yield NewSpec(own, None, f"{text} of its policy and its schedule ({why}).")
    described = {name for each in applications if each not in outdated for name in namespaces_of(each)}
    homes = set()
    for group in sorted(
        {tuple(sorted(objects.group_of(pairs[name][0]) or [name])) for name in pairs.keys() - described}
    ):
        homes.add(own := home_of(outdated, group, group[0]))
        protections = {name: _protection_of(name, *pairs[name]) for name in group if name in pairs}
        if len({(each.cluster, each.standbys) for each in protections.values()}) > 1:
            protections = {name: replace(each, cluster="", standbys=()) for name, each in protections.items()}
        if len(protections) < len(group) or described.intersection(group):
            why = "the namespaces of its group do not agree"
        elif not all(rights_of(pairs[name][0]).administrator for name in group):
            why = "a tenant has written its policy, which must not get an administrator's rights"
        else:
            why = _difference(application_object(own, protections), pairs, clusters)
        if not why:
            text = f"ProtectedApplication {own}/{own} gets a spec with the settings of its policy and its schedule."
            yield NewSpec(own, protections, f"{text} Change them there from now on, and update your copy in Git.")
        elif own not in described:
            yield _without_spec(own, why)
    for name in sorted({key_of(each).namespace for each in outdated} - homes):
        yield _without_spec(name, "its policy or its schedule was deleted, or is in another group")


def _without_spec(name: str, why: str) -> NewSpec:
    text = f"ProtectedApplication {name}/{name} is left without a spec, because {why}. Its objects stay as they are"
    return NewSpec(
        name, {}, f"{text}, like handwritten ones. `federate protect {name}` shows what a spec would change."
    )


def _difference(application: Object, pairs: Mapping[str, _Pair], clusters: Sequence[Object]) -> str:
    """Say why the controller would not leave the objects as they are, or return an empty string."""
    for name in (group := namespaces_of(application)):
        if name not in pairs:
            return f"namespace {name} is not protected"
        wanted = objects.with_defaults(protection_in(application, name), pairs[name][0], clusters)
        if not wanted.bucket.url.startswith("s3:"):
            return "its repository is not in a bucket"
        if why := settings.why_limit_is_unattainable(wanted):
            return why
        if paths := [each.path for fields in settings.changes(wanted, name, group, *pairs[name]) for each in fields]:
            return f"no spec gives these values in namespace {name}: {', '.join(paths)}"
    return ""


def _protection_of(name: str, policy: Object, schedule: Object) -> Protection:
    """Return the settings that come closest to the objects, without the values that are defaults."""
    data, spec, clusters = objects.data_of(policy), schedule["spec"], objects.named_clusters(policy)
    objectives, secret, drill = data.get("objectives", {}), spec["repository"]["secretName"], spec.get("drill")
    found = Protection(
        Bucket(spec["repository"]["url"], "" if secret == secret_name(name) else secret),
        cluster=clusters[0] if clusters else "",
        standbys=tuple(clusters[1:]),
        max_loss_seconds=data.get("maxAgeSeconds", 0),
        consistency=spec.get("consistency", ""),
        warm_standby="warmStandby" in data,
        fencing=bool(data.get("fencing")),
        drill=Drill(True, drill["schedule"], drill.get("check")) if drill else Drill(enabled=False),
        claims=tuple(spec.get("claims", ())),
        secrets=tuple(spec.get("secrets", ())),
        saved_objects=tuple(spec.get("savedObjects", ())),
    )
    if objectives.get("lossSeconds") != settings.loss_objective(found):
        found = replace(found, loss_objective_seconds=objectives.get("lossSeconds", 0))
    if objectives.get("recoverySeconds") != settings.recovery_objective(found):
        found = replace(found, max_downtime_seconds=objectives.get("recoverySeconds", 0))
    return found if spec["schedule"] == settings.backup_schedule(found) else replace(found, schedule=spec["schedule"])
