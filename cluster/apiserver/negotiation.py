"""
Content negotiation with the Accept header.

Pure functions. Clients that prefer protobuf also list JSON, and are served JSON.
"""

import functools
from dataclasses import dataclass

from cluster.machinery.status_errors import NotAcceptable

OBJECT, TABLE, PARTIAL = "object", "table", "partial"


@dataclass(frozen=True, slots=True)
class View:
    """A response format. `shape` is the representation; `version` is the meta.k8s.io version of that representation."""

    shape: str = OBJECT
    version: str = "v1"
    yaml: bool = False


_SHAPES = {"Table": TABLE, "PartialObjectMetadata": PARTIAL, "PartialObjectMetadataList": PARTIAL}
WATCHED = "application/json;stream=watch, application/vnd.kubernetes.protobuf;stream=watch"
"""The media types for watches. YAML is not offered, because its documents cannot be delimited in a stream."""
_AVAILABLE = "application/json, application/yaml, application/vnd.kubernetes.protobuf"
ACCEPT_LIMIT = 8192
"""The maximum length of an Accept header."""


@functools.lru_cache(256)
def negotiate(accept: str, *, transforms: bool = True, available: str = _AVAILABLE) -> View:
    """
    Return the supported format with the highest weight. Raises NotAcceptable if there is none.

    Args:
        transforms: Whether Table and PartialObjectMetadata are available for this request.
        available: The media types to list in the error.
    """
    if not accept:
        return View()
    if len(accept) > ACCEPT_LIMIT:
        raise NotAcceptable(f"the Accept header is too long: limit is {ACCEPT_LIMIT} bytes", details={})
    for media, parameters in _clauses(accept):
        if media not in ("application/json", "*/*", "application/*", "application/yaml"):
            continue
        wanted = parameters.get("as")
        if not wanted:
            return View(yaml=media == "application/yaml")
        shape = _SHAPES.get(wanted)
        version = parameters.get("v", "")
        if (
            transforms
            and shape
            and parameters.get("g") == "meta.k8s.io"
            and version in ("v1", "v1beta1")
            and media != "application/yaml"
        ):
            return View(shape, version)
    raise not_acceptable(available)


def not_acceptable(available: str) -> NotAcceptable:
    return NotAcceptable(f"406: Not Acceptable\n\nAvailable representations: {available}", details={})


def _clauses(accept: str) -> list[tuple[str, dict[str, str]]]:
    found: list[tuple[float, int, str, dict[str, str]]] = []
    for position, clause in enumerate(accept.split(",")):
        media, *rest = (part.strip() for part in clause.split(";"))
        parameters = dict(part.split("=", 1) for part in rest if "=" in part)
        try:
            weight = float(parameters.pop("q", "1"))
        except ValueError:
            weight = 0.0
        if media and weight > 0:
            found.append((-weight, position, media.lower(), parameters))
    found.sort(key=lambda clause: clause[:2])
    return [(media, parameters) for _, _, media, parameters in found]
