"""Reads the response to a dry run: whether the cluster refuses the object, and what it lacks. Pure."""

import re
from collections.abc import Collection
from typing import NamedTuple

from cluster.data.applications.needs import POD_CLASSES
from cluster.machinery.json_values import json_equal
from cluster.machinery.objects import Object, annotations_of, labels_of
from cluster.machinery.status_errors import ApiError
from federation.api.refs import Ref
from federation.placement.rendering.overrides import OWN_PREFIX

_PASSING_CODES = (401, 408, 429)
_NO_VERDICT = ("does not support dry run", 'cannot create resource "pods"', "status unknown for quota")
_MISSING = re.compile("not found|does not exist|doesn't exist|no such")


class Refusal(NamedTuple):
    message: str
    """It continues a sentence that begins with the name of the cluster."""
    missing: Ref | None = None
    """A cluster-scoped object that the cluster lacks."""
    is_certain: bool = True
    """False if the cluster could not be asked exactly."""
    subject: Ref | None = None
    prevents_start: bool = False
    """The application could not run without the refused object."""


def is_verdict(error: ApiError) -> bool:
    """Return whether the error is about the object. Webhooks and a mismatch with a schema cause a server error too."""
    if error.http_code < 500:
        return error.http_code not in _PASSING_CODES or "admission webhook" in error.message
    return "webhook" in error.message or "failed to create typed patch object" in error.message


def is_about_dry_run(error: ApiError) -> bool:
    """Return whether only the question has failed. For example, it is not the federation that creates the Pods."""
    return any(text in error.message for text in _NO_VERDICT)


def exceeded_quota(error: ApiError) -> str:
    found = re.search("exceeded quota: ([^,]+),", error.message)
    return found[1] if found else ""


def failed_webhook(error: ApiError) -> str:
    found = re.search('failed calling webhook "([^"]+)"', error.message)
    return found[1] if found else ""


def needs_earlier_object(error: ApiError, subject: Ref, absent: Collection[Ref]) -> bool:
    """Return whether the cluster only misses one of the planned objects, which a dry run has not created."""
    others = [ref for ref in absent if ref != subject]
    if "must specify" in error.message and any(ref.kind == "LimitRange" for ref in others):
        return True
    text = error.message.lower()
    words = {word.rstrip(".") for word in re.findall("[a-z0-9.:-]+", text)} | set(re.findall("[a-z0-9.-]+", text))
    return bool(_MISSING.search(text)) and any(ref.name in words and ref.kind.lower() in text for ref in others)


def missing_class(error: ApiError, pod: Object) -> Ref | None:
    for field, resource in POD_CLASSES.items():
        name, kind = pod["spec"].get(field), resource.kind
        if name and (f"no {kind} with name {name} " in error.message or f'{kind} "{name}" not found' in error.message):
            return Ref(resource.group, kind, "", name)
    return None


def is_unchanged(live: Object, applied: Object) -> bool:
    """Return whether applying an object would change only the federation's own marks, so that it can be adopted."""

    def content(obj: Object) -> Object:
        fields = {
            name: value for name, value in obj.items() if name not in ("apiVersion", "kind", "metadata", "status")
        }
        marks = [
            {key: value for key, value in values.items() if not key.startswith(OWN_PREFIX)}
            for values in (labels_of(obj), annotations_of(obj))
        ]
        return {**fields, "metadata": marks}

    return json_equal(content(live), content(applied))
