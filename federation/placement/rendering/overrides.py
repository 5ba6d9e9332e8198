"""
Applies override policies to a rendered object for one cluster. Pure.

Rules apply in order. Within a rule the order is images, commands, arguments, environment variables, labels,
annotations, embedded documents, then JSON patches.

Missing containers, labels and values are not errors, because one rule applies to many objects. A patch that does not
apply is an error, and the object must then not be written.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Any

import orjson

from cluster.machinery.objects import Object, copy_object, key_of
from cluster.machinery.patches import json_patch
from cluster.machinery.status_errors import ApiError
from federation.placement.members import Member
from federation.placement.policies import OverridePolicy, OverrideRule, overrides_for
from federation.placement.rendering import embedded, images, variables
from federation.placement.rendering.node_ports import drop_unused
from federation.placement.workloads import pod_template

OWN_PREFIX = "federation.hanse.io/"
MAX_WORK = 500_000
"""The most values that the overrides of one object may process for one cluster. They run on the leader's loop."""
_TOO_MUCH = f"the overrides of the object process more than {MAX_WORK} values, which is the limit"
_NODE_FIELDS = frozenset(["nodeSelector", "affinity", "tolerations", "resources"])


@dataclass(frozen=True, slots=True)
class Overridden:
    """An object after its overrides."""

    obj: Object
    applied: tuple[str, ...] = ()
    """The policies that were applied, in order."""
    fault: str = ""
    """The rule that failed and why. If set, `obj` must not be written."""


class _Work:
    def __init__(self) -> None:
        self._spent = 0

    def spend(self, values: int) -> None:
        self._spent += values
        if self._spent > MAX_WORK:
            raise ValueError(_TOO_MUCH)

    def visit(self, value: object, times: int = 1) -> None:
        if times:
            self.spend(times * embedded.values_in(orjson.dumps(value)))


def overrides_over_limits(
    templates: Iterable[Object], members: Collection[Member], policies: Collection[OverridePolicy]
) -> list[str]:
    """Name the existing templates whose overrides a federation with this limit does not apply."""
    return [
        f"{template['kind']} {key_of(template)} will not be updated in cluster {member.name}: {fault}"
        for template in templates
        if (own := overrides_for(template, policies))
        for member in members
        if (fault := override(template, member, own).fault).endswith(_TOO_MUCH)
    ]


def override(obj: Object, member: Member, policies: Iterable[OverridePolicy], data_cluster: str = "") -> Overridden:
    """
    Return the object with this cluster's overrides.

    `policies` must be in `policies.overrides_for` order. `data_cluster` has the data that the object follows.
    """
    result, work = copy_object(obj), _Work()
    applied: list[str] = []
    for policy in policies:
        title = f"{policy.kind} {policy.namespace + '/' if policy.namespace else ''}{policy.name}"
        if policy.fault:
            return Overridden(obj, tuple(applied), policy.fault)
        for number, rule in enumerate(policy.rules, 1):
            if not rule.clusters.matches(member):
                continue
            try:
                work.visit(rule.overriders)
                if (overriders := overriders_of(rule, member, data_cluster)) is None:
                    continue
                result = _apply_overriders(result, overriders, work)
            except (ValueError, KeyError, TypeError, AttributeError) as error:
                return Overridden(obj, tuple(applied), f"{title}, rule {number}: {error}")
            if title not in applied:
                applied.append(title)
    drop_unused(result)
    fault = _identity_error(obj, result)
    return Overridden(obj if fault else result, tuple(applied), fault)


def overriders_of(rule: OverrideRule, member: Member, data_cluster: str) -> Object | None:
    """Return the overriders of a rule that selects the member, or None if it has another role. Raises ValueError."""
    if rule.data_role and not data_cluster:
        raise ValueError(f"dataRole cannot be used: {variables.NO_DATA}")
    if rule.data_role and (rule.data_role == "Primary") != (member.name == data_cluster):
        return None
    overriders: Object = variables.expand(rule.overriders, member, data_cluster) if rule.variables else rule.overriders
    return overriders


def _apply_overriders(obj: Object, overriders: Object, work: _Work) -> Object:
    work.visit(obj, sum(len(overriders.get(field) or ()) for field in ("image", "command", "args", "env")))
    for overrider in overriders.get("image") or ():
        _change_images(obj, overrider)
    for field in ("command", "args"):
        for overrider in overriders.get(field) or ():
            _change_arguments(obj, field, overrider)
    for overrider in overriders.get("env") or ():
        _change_environment(obj, overrider)
    for field in ("labels", "annotations"):
        for overrider in overriders.get(field) or ():
            _change_map(obj, field, overrider)
    for overrider in overriders.get("field") or ():
        for form in ("json", "yaml"):
            if overrider.get(form):
                obj = embedded.change(obj, overrider["path"], form, overrider[form], work.spend)
    return _apply_patch(obj, overriders.get("plaintext") or [], work)


def _containers(obj: Object, name: str) -> Iterable[Object]:
    pod = pod_template(obj)
    spec = (pod or {}).get("spec") or {}
    for field in ("initContainers", "containers"):
        for container in spec.get(field) or ():
            if not name or container.get("name") == name:
                yield container


def _change_images(obj: Object, overrider: Object) -> None:
    for container in _containers(obj, overrider.get("container") or ""):
        if container.get("image"):
            image = images.parse(container["image"])
            container["image"] = str(
                images.override_image(
                    image, overrider["component"], overrider["operator"], overrider.get("value") or ""
                )
            )


def _change_arguments(obj: Object, field: str, overrider: Object) -> None:
    for container in _containers(obj, overrider["container"]):
        arguments = container.get(field) or []
        if overrider["operator"] == "add":
            arguments = [*arguments, *overrider["value"]]
        else:
            removed = set(overrider["value"])
            arguments = [word for word in arguments if word not in removed]
        if arguments:
            container[field] = arguments
        else:
            container.pop(field, None)


def _change_environment(obj: Object, overrider: Object) -> None:
    """Set or remove a variable. An existing one keeps its position, because later ones may refer to it."""
    name, operator = overrider["name"], overrider["operator"]
    wanted = [] if operator == "remove" else [{"name": name, "value": overrider.get("value") or ""}]
    for container in _containers(obj, overrider.get("container") or ""):
        before = container.pop("env", None) or []
        after = [new for variable in before for new in (wanted if variable["name"] == name else [variable])]
        if operator == "add" and all(variable["name"] != name for variable in before):
            after += wanted
        if after:
            container["env"] = copy_object({"env": after})["env"]


def change_nodes(policies: Iterable[OverridePolicy]) -> bool:
    """Return whether the overrides may change which nodes fit the Pod."""
    patches = (
        patch for policy in policies for rule in policy.rules for patch in rule.overriders.get("plaintext") or ()
    )
    return any(not _NODE_FIELDS.isdisjoint(patch["path"].split("/")) for patch in patches)


def _change_map(obj: Object, field: str, overrider: Object) -> None:
    """Change labels or annotations. `add` always sets a key; `replace` and `remove` affect only existing keys."""
    current = obj["metadata"].get(field) or {}
    for key, value in overrider["value"].items():
        if overrider["operator"] == "add" or (overrider["operator"] == "replace" and key in current):
            current[key] = value
        elif overrider["operator"] == "remove":
            current.pop(key, None)
    if current:
        obj["metadata"][field] = current
    else:
        obj["metadata"].pop(field, None)


def _apply_patch(obj: Object, operations: list[Any], work: _Work) -> Object:
    """Apply the operations one at a time, so that an error can name the one that failed."""
    for number, operation in enumerate(operations, 1):
        description = f"plaintext operation {number} ({operation.get('op')} {operation.get('path')})"
        if not operation.get("path"):
            raise ValueError(f"{description} would replace the entire object")
        work.visit(obj)
        try:
            obj = json_patch.apply(obj, [operation], strict=True)
        except ApiError:
            raise ValueError(f"{description} does not apply to the object") from None
    return obj


def _identity_error(before: Object, after: Object) -> str:
    """Return an error if the overrides change the object's identity or the federation's labels and annotations."""
    metadata = after.get("metadata")
    if not isinstance(metadata, dict):
        return "overrides may not remove metadata"
    for field in ("apiVersion", "kind"):
        if after.get(field) != before.get(field):
            return f"overrides may not change {field} from {before.get(field)!r} to {after.get(field)!r}"
    for field in ("name", "namespace"):
        if metadata.get(field) != before["metadata"].get(field):
            return f"overrides may not change metadata.{field} to {metadata.get(field)!r}"
    for field in ("labels", "annotations"):
        if _without_managed_keys(metadata.get(field)) != _without_managed_keys(before["metadata"].get(field)):
            return f"overrides may not change metadata.{field} that begin with {OWN_PREFIX}"
    return ""


def _without_managed_keys(values: Any) -> Object:
    return {key: value for key, value in (values or {}).items() if key.startswith(OWN_PREFIX)}
