"""
Takes a member's overrides out of its copy, and names the fields whose original values they hide. Pure.

An override may set only a part of an image or of an embedded document, so these strings are expanded into their parts.
"""

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from cluster.machinery.objects import Object, copy_object
from federation.placement.members import Member
from federation.placement.policies import OverridePolicy
from federation.placement.rendering import embedded, images, variables
from federation.placement.workloads import pod_template

Location = tuple[str, ...]
"""The keys and list indexes that lead to a value."""
Documents = Mapping[Location, str]
"""The format of each embedded document."""
ABSENT: Any = object()
_REQUIRED = frozenset({"image", "name", "replicas", "parallelism", "completions", "minReplicas", "maxReplicas"})
"""Fields that a template had even if a patch adds them."""


@dataclass(slots=True)
class Original:
    """An expanded object without what overrides added. The `hidden` fields still have the overrides' values."""

    obj: Object
    documents: Documents
    hidden: list[Location] = field(default_factory=list)

    def hides(self, location: Location) -> bool:
        return any(hidden[: len(location)] == location[: len(hidden)] for hidden in self.hidden)


def original_of(copy: Object, member: Member, policies: Sequence[OverridePolicy]) -> Original:
    rules = list(_overriders(member, policies))
    documents = {
        _location(overrider["path"]): form
        for overriders in rules
        for overrider in overriders.get("field") or ()
        for form in ("json", "yaml")
        if overrider.get(form)
    }
    original = Original(expanded(copy, documents), documents)
    for overriders in reversed(rules):
        _undo(original, overriders)
    return original


def expanded(obj: Object, documents: Documents) -> Object:
    result = copy_object(obj)
    for _, container in _containers(result):
        if isinstance(container.get("image"), str):
            image = images.parse(container["image"])
            tag = str(images.Image("", "", image.tag, image.digest))
            container["image"] = {"Registry": image.registry, "Repository": image.repository, "Tag": tag}
    for location, form in documents.items():
        if isinstance(text := at(result, location), str):
            with contextlib.suppress(ValueError):  # then the override fails too, and has changed nothing
                put(result, location, embedded.read(text, "", form))
    return result


def collapsed(obj: Object, documents: Documents, template: Object | None = None) -> Object:
    """Reverse `expanded`. A document that is unchanged from the `template` keeps its formatting."""
    result, before = copy_object(obj), expanded(template, documents) if template is not None else {}
    for _, container in _containers(result):
        if isinstance(parts := container.get("image"), dict):
            container["image"] = str(images.Image(parts["Registry"], parts["Repository"])) + parts["Tag"]
    for location, form in documents.items():
        if isinstance(document := at(result, location), dict | list):
            is_same = document == at(before, location)
            put(result, location, at(template, location) if is_same else embedded.serialize(document, form))
    return result


def at(value: Any, location: Location) -> Any:
    for step in location:
        if isinstance(value, list) and step.isdecimal() and int(step) < len(value):
            value = value[int(step)]
        elif isinstance(value, dict) and step in value:
            value = value[step]
        else:
            return ABSENT
    return value


def put(obj: Object, location: Location, value: Any) -> None:
    """Set a value, or remove it if it is ABSENT. Nothing happens if its parent does not exist."""
    parent, last = at(obj, location[:-1]), location[-1]
    if isinstance(parent, dict):
        if value is ABSENT:
            parent.pop(last, None)
        else:
            parent[last] = value
    elif isinstance(parent, list) and at(parent, (last,)) is not ABSENT:
        parent[int(last) : int(last) + 1] = [] if value is ABSENT else [value]


def field_name(location: Location) -> str:
    if location[-2:-1] == ("image",):
        return f"{field_name(location[:-1])} ({location[-1].lower()})"
    return "".join(f"[{step}]" if step.isdecimal() else f".{step}" for step in location).removeprefix(".")


def _overriders(member: Member, policies: Sequence[OverridePolicy]) -> Iterator[Object]:
    for rule in (rule for policy in policies for rule in policy.rules if rule.clusters.matches(member)):
        try:
            yield variables.expand(rule.overriders, member, member.name) if rule.variables else rule.overriders
        except ValueError:
            continue  # such a rule has never been applied; the Placement reports it


def _location(pointer: str) -> Location:
    return tuple(step.replace("~1", "/").replace("~0", "~") for step in pointer.split("/")[1:])


def _containers(obj: Object, name: str = "") -> Iterator[tuple[Location, Object]]:
    pod = pod_template(obj)
    starts: tuple[Location, ...] = ((), ("spec", "template"), ("spec", "jobTemplate", "spec", "template"))
    for start in (start for start in starts if pod is not None and at(obj, start) is pod):
        for group in ("initContainers", "containers"):
            for index, container in enumerate(((pod or {}).get("spec") or {}).get(group) or ()):
                if not name or container.get("name") == name:
                    yield (*start, "spec", group, str(index)), container


def _undo(original: Original, overriders: Object) -> None:
    """Undo one rule, in the reverse of the order in rendering/overrides.py."""
    _undo_patch(original, (), overriders.get("plaintext") or ())
    for overrider in reversed(overriders.get("field") or ()):
        if at(original.obj, document := _location(overrider["path"])) is not ABSENT:
            _undo_patch(original, document, [*(overrider.get("json") or ()), *(overrider.get("yaml") or ())])
    for name in ("annotations", "labels"):
        for overrider in reversed(overriders.get(name) or ()):
            for key in overrider["value"]:
                location: Location = ("metadata", name, key)
                if overrider["operator"] == "add":
                    put(original.obj, location, ABSENT)
                elif overrider["operator"] == "remove" or at(original.obj, location) is not ABSENT:
                    original.hidden.append(location)
    for name, undo in (
        ("env", _undo_variable),
        ("args", _undo_words),
        ("command", _undo_words),
        ("image", _undo_image),
    ):
        for overrider in reversed(overriders.get(name) or ()):
            for location, container in _containers(original.obj, overrider.get("container") or ""):
                original.hidden += [(*location, name, step) for step in undo(container.get(name), overrider)]
                if container.get(name) == []:
                    del container[name]


def _undo_patch(original: Original, root: Location, operations: Sequence[Object]) -> None:
    for operation in reversed(operations):
        location = (*root, *_location(operation["path"]))
        if not location or operation["op"] == "test":
            continue
        if operation["op"] not in ("add", "copy") or location[-1] in _REQUIRED or location == root:
            original.hidden.append(location)
        elif location[-1] == "-" and isinstance(items := at(original.obj, location[:-1]), list):
            del items[-1:]
        else:
            put(original.obj, location, ABSENT)


# Each of these changes a container's field in place, and returns the parts of it that stay hidden.


def _undo_variable(env: list[Object] | None, overrider: Object) -> list[str]:
    names = [variable["name"] for variable in env or ()]
    if overrider["operator"] == "remove":
        return [overrider["name"]]
    if overrider["operator"] == "add" and env and names[-1] == overrider["name"]:
        env.pop()
        return []
    return [str(names.index(overrider["name"]))] if overrider["name"] in names else []


def _undo_words(words: list[str] | None, overrider: Object) -> list[str]:
    changed = list(overrider["value"])
    if overrider["operator"] != "add":
        return changed
    if words and changed and words[-len(changed) :] == changed:
        del words[-len(changed) :]
    return []


def _undo_image(parts: Object | None, overrider: Object) -> list[str]:
    if parts is None:
        return []
    if overrider["operator"] != "add":
        return [overrider["component"]]
    parts[overrider["component"]] = parts[overrider["component"]].removesuffix(overrider["value"]).removesuffix(":")
    return []
