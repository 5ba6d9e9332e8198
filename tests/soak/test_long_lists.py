"""Validation costs linear time in the length of each list that occurs in upstream's recorded responses."""

import json
import lzma
import pathlib
from functools import partial

import pytest

from cluster.api import resources
from cluster.api.validation import validate_create, validate_update
from cluster.api.warnings import warnings_of
from cluster.machinery.memo import all_memos
from tests.cpu_time import grows_linearly

RECORDINGS = pathlib.Path(__file__).parents[1] / "scenarios/apiserver"
IDENTIFIERS = ("name", "key", "type", "path", "mountPath", "devicePath", "host", "address", "port", "containerPort")


def list_paths(value, path=()):
    if isinstance(value, list) and value:
        yield path
    children = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for key, child in children:
        if key != "managedFields":
            yield from list_paths(child, (*path, key))


def recorded_lists():
    """Return an object and a path for each list field. Fields that several kinds share are returned once."""
    examples = {}
    for recording in sorted(RECORDINGS.glob("answers*.json.xz")):
        for exchange in json.loads(
            lzma.decompress(recording.read_bytes()).replace(b'"TIME"', b'"2026-01-01T00:00:00Z"')
        ):
            obj = (exchange or {}).get("answer")
            if isinstance(obj, dict) and (
                resource := resources.by_kind(obj.get("apiVersion", ""), obj.get("kind", ""))
            ):
                for path in list_paths(obj):
                    fields = [obj["kind"], *(key for key in path if isinstance(key, str))]
                    examples.setdefault(".".join(fields[-3:]), (resource, obj, path))
    return examples


def repeated(entry, number):
    return entry


def distinct(entry, number):
    if isinstance(entry, dict):
        return {key: distinct(value, number) if key in IDENTIFIERS else value for key, value in entry.items()}
    if isinstance(entry, str):
        return f"{number}{entry}" if entry[:1].isdigit() else f"{entry}{number}"
    return entry + number if type(entry) is int else entry


def lengthened(value, path, variation, length):
    if not path:
        return [variation(value[number % len(value)], number) for number in range(length)]
    changed = value.copy()
    changed[path[0]] = lengthened(value[path[0]], path[1:], variation, length)
    return changed


def clear_caches():
    """Only small inputs fit in a cache, so a hit would exaggerate the growth."""
    for memo in all_memos():
        memo.clear()


def validation(resource, obj, path, variation, length):
    new, old = (lengthened(obj, path, variation, count) for count in (length, length - 1))
    if path[0] == "status":
        return partial(validate_update, resource, new, old, "status")

    def validate():
        clear_caches()
        if not validate_create(resource, new):
            warnings_of(resource, new)
        clear_caches()
        validate_update(resource, new, old)

    return validate


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("variation", [repeated, distinct])
def test_validation_grows_linearly(variation):
    examples = recorded_lists()
    superlinear = [
        field
        for field, example in examples.items()
        if not grows_linearly(partial(validation, *example, variation), 250)
    ]

    assert len(examples) > 200
    assert not superlinear
