"""The spec of a ProtectedApplication, and what it asks for in each of its namespaces. Pure."""

from collections.abc import Iterable, Mapping

import msgspec

from cluster.machinery.objects import Key, Object, key_of
from federation.api.records.application import has_new_spec
from federation.api.stored import Stored

WEEKLY = "0 3 * * 0"
_NOT_PASSED_ON = ("claims", "secrets", "savedObjects", "priority")


class Bucket(Stored, frozen=True):
    url: str
    secret_name: str = ""


class Drill(Stored, frozen=True):
    enabled: bool = True
    schedule: str = WEEKLY
    check: Object | None = None


class Protection(Stored, frozen=True):
    """What the spec asks for in one namespace. Without `cluster`, the policy keeps its own clusters."""

    bucket: Bucket
    cluster: str = ""
    standbys: tuple[str, ...] = ()
    max_loss_seconds: int = 0
    loss_objective_seconds: int = 0
    max_downtime_seconds: int = 0
    schedule: str = ""
    consistency: str = ""
    warm_standby: bool | None = None
    fencing: bool | None = None
    drill: Drill = Drill()
    claims: tuple[str, ...] = ()
    secrets: tuple[str, ...] = ()
    saved_objects: tuple[str, ...] = ()
    priority: int = 0


def secret_name(namespace: str) -> str:
    return f"{namespace}-repository"


def namespaces_of(application: Object) -> list[str]:
    """Return the namespaces that the object's spec names, in order."""
    if not (spec := application.get("spec")):
        return []
    return sorted({key_of(application).namespace, *(spec.get("namespaces") or ())})


def describing(namespace: str, applications: Iterable[Object]) -> Object | None:
    """Return the object whose spec counts for a namespace: one that is applied, and then the oldest."""

    def rank(application: Object) -> tuple[bool, str, Key]:
        return has_new_spec(application), application["metadata"]["creationTimestamp"], key_of(application)

    return min((each for each in applications if namespace in namespaces_of(each)), key=rank, default=None)


def protection_in(application: Object, namespace: str) -> Protection:
    spec = application["spec"]
    shared = spec if namespace == key_of(application).namespace else _passed_on(spec)
    return msgspec.convert({**shared, **(spec.get("overrides") or {}).get(namespace, {})}, Protection)


def _passed_on(spec: Object) -> Object:
    """Return the fields without those that are about the objects of one namespace, such as the drill's check."""
    drill = {name: value for name, value in (spec.get("drill") or {}).items() if name != "check"}
    return {name: value for name, value in spec.items() if name not in _NOT_PASSED_ON} | {"drill": drill}


def advice_for(application: Object, namespace: str, field: str) -> str:
    """Say what to change instead of a derived field that follows from this field of the spec."""
    if not field:
        return f"to end the protection, run `federate protect {namespace} --remove`"
    key, name = key_of(application), field.partition(".")[0]
    is_overridden = name in (application["spec"].get("overrides") or {}).get(namespace, {})
    if is_overridden or (namespace != key.namespace and field in (*_NOT_PASSED_ON, "drill.check")):
        field = f"overrides.{namespace}.{field}"
    return f"change {'spec.cluster or ' * (field == 'standbys')}spec.{field} of ProtectedApplication {key} instead"


def spec_for(own: str, protections: Mapping[str, Protection]) -> Object:
    """Return the spec of the object in the namespace `own`, which has the clusters of that namespace."""
    spec = protections[own].as_json()
    shared = msgspec.convert(_passed_on(spec), Protection)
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
    differences: Object = msgspec.json.decode(msgspec.json.encode(values))
    return differences
