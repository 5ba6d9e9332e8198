"""Turns the spec of a ProtectedApplication into the policy and the schedule of each namespace, and back. Pure."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

import msgspec

from cluster.data.kinds import KEYED_KINDS
from cluster.machinery.objects import Object, annotations_of, key_of
from federation.api.stored import Stored
from federation.applications.description import objects
from federation.applications.description.settings import Choices, set_field
from federation.membership.abilities import abilities_of

WRITTEN_BY_COMMAND = "federation.hanse.io/written-by-command"
"""
Annotation: UID/GENERATION of the spec that `federate protect` has made from the objects that it had just written.

Applying that spec could only revert an edit that a user has made since. A copy of the annotation in Git matches no
later version.
"""


class Bucket(Stored, frozen=True):
    url: str
    secret_name: str = ""


class Drill(Stored, frozen=True):
    enabled: bool = True
    schedule: str = objects.WEEKLY
    check: Object | None = None


class Protection(Stored, frozen=True):
    """What the spec asks for in one namespace. The clusters and a flag that are not set stay as they are."""

    bucket: Bucket
    cluster: str = ""
    standbys: tuple[str, ...] = ()
    max_loss_seconds: int = 0
    max_downtime_seconds: int = 0
    consistency: str = ""
    warm_standby: bool | None = None
    fencing: bool | None = None
    drill: Drill = Drill()


class Protecting(NamedTuple):
    """The objects that protect one namespace, as far as they exist."""

    policy: Object | None
    schedule: Object | None


class SpecError(Exception):
    """The spec cannot be applied. The message says why."""


def namespaces_of(application: Object) -> list[str]:
    """Return the namespaces that the object's spec names, in order."""
    if not (spec := application.get("spec")):
        return []
    return sorted({key_of(application).namespace, *(spec.get("namespaces") or ())})


def is_written_by_command(application: Object) -> bool:
    metadata = application["metadata"]
    return annotations_of(application).get(WRITTEN_BY_COMMAND) == f"{metadata['uid']}/{metadata['generation']}"


def protection_in(application: Object, namespace: str) -> Protection:
    spec = application["spec"]
    shared = spec if namespace == key_of(application).namespace else _without_check(spec)
    return msgspec.convert({**shared, **(spec.get("overrides") or {}).get(namespace, {})}, Protection)


def _without_check(fields: Object) -> Object:
    """A check runs in the namespace of the object, and so is not passed on to the others."""
    drill = {name: value for name, value in (fields.get("drill") or {}).items() if name != "check"}
    return {**fields, "drill": drill}


def protection_of(policy: Object, schedule: Object) -> Protection:
    """Return the settings that give these objects. Placement rules that no spec can express have no clusters."""
    basis, spec, namespace = objects.basis_of(policy), schedule["spec"], key_of(policy).namespace
    groups = (policy["spec"].get("placement") or {}).get("clusterAffinities") or []
    names = [name for group in groups for name in group.get("clusterNames") or ()]
    is_plain = len(names) > 1 and groups == objects.affinities_for(names)
    secret, drill = spec["repository"].get("secretName", ""), spec.get("drill")
    return Protection(
        Bucket(spec["repository"]["url"], "" if secret == objects.secret_name(namespace) else secret),
        cluster=names[0] if is_plain else "",
        standbys=tuple(names[1:]) if is_plain else (),
        max_loss_seconds=basis.max_loss_seconds,
        max_downtime_seconds=basis.max_downtime_seconds,
        consistency=spec.get("consistency", ""),
        warm_standby=basis.warm,
        fencing=bool(objects.data_of(policy).get("fencing")),
        drill=Drill(enabled=False) if drill is None else Drill(True, drill.get("schedule", ""), drill.get("check")),
    )


def spec_for(own: str, protections: Mapping[str, Protection]) -> Object:
    """Return the spec of the object in the namespace `own` that asks for these settings in each namespace."""
    spec = protections[own].as_json()
    shared = msgspec.convert(_without_check(spec), Protection)
    overrides = {
        name: differing
        for name, each in sorted(protections.items())
        if name != own and (differing := _differences(each, shared))
    }
    group = {"namespaces": sorted(protections)} if len(protections) > 1 else {}
    return {**group, **spec, **({"overrides": overrides} if overrides else {})}


def _differences(protection: Protection, shared: Protection) -> Object:
    fields = (each for each in msgspec.structs.fields(Protection) if each.name not in ("cluster", "standbys"))
    values = {
        each.encode_name: getattr(protection, each.name)
        for each in fields
        if getattr(protection, each.name) != getattr(shared, each.name)
    }
    differences: Object = msgspec.to_builtins(values)
    return differences


def objects_for(
    choices: Choices, wanted: Protection, stored: Protecting, members: Mapping[str, Object], priority: int
) -> tuple[Object, Object]:
    """
    Return the policy and the schedule of one namespace. What a user has set in them and the spec lacks stays.

    `choices` has the namespace and its group, and `members` the Clusters. Raises SpecError.
    """
    policy, schedule = stored
    is_protected = policy is not None and bool(objects.data_of(policy))
    before = protection_of(policy, schedule) if policy and schedule and is_protected else Protection(wanted.bucket)
    clusters = _clusters(wanted, before, members, is_protected=is_protected)
    abilities = [abilities_of(members[name]) for name in clusters]
    can_be_warm = bool(abilities) and abilities[0].warm_standby and any(each.warm_standby for each in abilities[1:])
    is_warm = _first(wanted.warm_standby, before.warm_standby, can_be_warm)
    can_fence = _first(wanted.fencing, before.fencing, all(each.fencing for each in abilities))
    choices = replace(
        choices,
        loss_seconds=_if_changed(wanted.max_loss_seconds, before.max_loss_seconds),
        recovery_seconds=_if_changed(wanted.max_downtime_seconds, before.max_downtime_seconds),
        drops_loss_limit=not wanted.max_loss_seconds,
        drops_downtime_limit=not wanted.max_downtime_seconds,
        consistency=wanted.consistency,
        drills=wanted.drill.enabled,
    )
    new_policy = objects.policy_object(
        choices,
        policy,
        clusters,
        priority,
        is_warm=is_warm,
        can_fence=can_fence,
        takes_snapshots=not is_warm and is_protected,
    )
    if before.warm_standby and not is_warm:
        objects.data_of(new_policy).pop("warmStandby", None)
    if why := objects.why_limit_is_unattainable(new_policy):
        raise SpecError(f"{why}; set maxLossSeconds to at least {objects.basis_of(new_policy).minimum_loss}")
    saved = () if schedule else KEYED_KINDS
    new_schedule = objects.schedule_object(
        choices, schedule, (policy, new_policy), wanted.bucket.url, None, savedObjects=saved
    )
    _set_schedule_fields(new_schedule["spec"], wanted, choices.namespace)
    return new_policy, new_schedule


def _clusters(
    wanted: Protection, before: Protection, members: Mapping[str, Object], *, is_protected: bool
) -> Sequence[str]:
    """Return the clusters for the policy, or none if it keeps its own."""
    if not wanted.cluster and not is_protected:
        raise SpecError("a namespace that is not protected yet needs spec.cluster and spec.standbys")
    if not wanted.cluster or (wanted.cluster, wanted.standbys) == (before.cluster, before.standbys):
        return ()
    clusters = (wanted.cluster, *wanted.standbys)
    for name in clusters:
        if name not in members:
            raise SpecError(f"the federation has no member named {name}")
        if not (abilities := abilities_of(members[name])).backups:
            raise SpecError(abilities.limits[0].rstrip("."))
    return clusters


def _first(*flags: bool | None) -> bool:
    return next(flag for flag in flags if flag is not None)


def _if_changed(seconds: int, before: int) -> int:
    """A limit that is given again would replace the user's edits of the values that follow from it."""
    return seconds if seconds != before else 0


def _set_schedule_fields(spec: Object, wanted: Protection, namespace: str) -> None:
    spec["repository"]["secretName"] = wanted.bucket.secret_name or objects.secret_name(namespace)
    set_field(spec, "consistency", wanted.consistency or None)
    if wanted.drill.enabled:
        set_field(spec["drill"], "schedule", wanted.drill.schedule or None)
        set_field(spec["drill"], "check", wanted.drill.check)
