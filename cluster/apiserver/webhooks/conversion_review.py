"""
Builds ConversionReview requests for custom resources and validates the responses.

Pure functions. Source: k8s.io/apiextensions-apiserver, pkg/apiserver/conversion/webhook_converter.go.
"""

from collections.abc import Sequence
from typing import Any

from cluster.machinery.decode import go_kind
from cluster.machinery.labels import validate_annotations, validate_labels
from cluster.machinery.objects import Object, copy_object

SUPPORTED = ("v1", "v1beta1")
_GROUP = "apiextensions.k8s.io"


class BadResponseError(Exception):
    """The conversion failed or the response is invalid. The message is upstream's, after `conversion webhook for X`."""


def request(version: str, uid: str, objects: Sequence[Object], api_version: str) -> Object:
    """Return a ConversionReview that requests `objects` in another apiVersion."""
    return {
        "kind": "ConversionReview",
        "apiVersion": f"{_GROUP}/{version}",
        "request": {"uid": uid, "desiredAPIVersion": api_version, "objects": list(objects)},
    }


def converted(response: Object, version: str, uid: str, objects: Sequence[Object], api_version: str) -> list[Object]:
    """Return the converted objects, with their original metadata. Raises BadResponseError."""
    converted_objects = _objects(response, version, uid)
    if len(converted_objects) != len(objects):
        raise BadResponseError(f"returned {len(converted_objects)} objects, expected {len(objects)}")
    return [
        _validate_converted(before, after, api_version, index)
        for index, (before, after) in enumerate(zip(objects, converted_objects, strict=True))
    ]


def _objects(answer: Object, version: str, uid: str) -> list[Any]:
    expected = f"{_GROUP}/{version}, Kind=ConversionReview"
    actual_type = f"{answer.get('apiVersion') or ''}, Kind={answer.get('kind') or ''}"
    if actual_type != expected:
        raise BadResponseError(f"failed: expected webhook response of {expected}, got {actual_type}")
    response = answer.get("response")
    if not isinstance(response, dict):
        raise BadResponseError("failed: no response provided")
    if response.get("uid") != uid:
        raise BadResponseError(f'failed: expected response.uid="{uid}", got "{response.get("uid") or ""}"')
    result = response.get("result")
    result = result if isinstance(result, dict) else {}
    if result.get("status") != "Success":
        default_message = f"response.result.status was '{result.get('status') or ''}', not 'Success'"
        raise BadResponseError(f"failed: {result.get('message') or default_message}")
    converted_objects = response.get("convertedObjects") or []
    if not isinstance(converted_objects, list):
        raise BadResponseError(f"failed: response.convertedObjects is of type {go_kind(converted_objects)}, not a list")
    return converted_objects


def _validate_converted(before: Object, after: Any, api_version: str, index: int) -> Object:
    prefix = f"returned invalid converted object at index {index}:"
    if not isinstance(after, dict):
        raise BadResponseError(f"{prefix} it is of type {go_kind(after)}")
    if after.get("apiVersion") != api_version:
        text = f"invalid groupVersion (expected {api_version}, received {after.get('apiVersion') or ''})"
        raise BadResponseError(f"{prefix} {text}")
    if after.get("kind") != before["kind"]:
        raise BadResponseError(f"{prefix} invalid kind (expected {before['kind']}, received {after.get('kind') or ''})")
    metadata = after.get("metadata")
    in_metadata = f"returned invalid metadata in object at index {index}:"
    if metadata is None:
        raise BadResponseError(f"{in_metadata} missing metadata in converted object")
    if not isinstance(metadata, dict):
        raise BadResponseError(f"{in_metadata} invalid metadata of type {go_kind(metadata)} in converted object")
    for key, shown in (("name", "name"), ("namespace", "namespace"), ("uid", "UID")):
        old, new = before["metadata"].get(key) or "", metadata.get(key) or ""
        if old != new:
            raise BadResponseError(f"{prefix} must have the same {shown}: {old} != {new}")
    return {**after, "metadata": _restore_metadata(before["metadata"], metadata, in_metadata)}


def _restore_metadata(before: Object, after: Object, prefix: str) -> Object:
    """Return the original metadata with the webhook's labels and annotations, the only parts it can change."""
    metadata = copy_object(before)
    for key, check in (("labels", validate_labels), ("annotations", validate_annotations)):
        converted_value = after.get(key)
        if converted_value is None:
            metadata.pop(key, None)
            continue
        if not isinstance(converted_value, dict):
            raise BadResponseError(
                f"{prefix} invalid metadata.{key} of type {go_kind(converted_value)} in converted object"
            )
        for name, value in converted_value.items():
            if not isinstance(value, str):
                text = f"metadata.{key}[{name}] must be a string, but is {go_kind(value)} in converted object"
                raise BadResponseError(f"{prefix} {text}")
        if converted_value != metadata.get(key) and (errors := check(converted_value, f"metadata.{key}")):
            raise BadResponseError(f"{prefix} {'; '.join(f'{error.field}: {error.message}' for error in errors)}")
        metadata[key] = converted_value
    return metadata
