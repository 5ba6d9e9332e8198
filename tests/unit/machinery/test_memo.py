"""Remembered results equal computed ones, including for specs that differ from a remembered spec in one value."""

import random
from collections.abc import Callable, Iterator
from typing import Any

import orjson
import pytest

from cluster.api import defaults, validation
from cluster.api.resources import DEPLOYMENTS, PODS
from cluster.api.schema import schemas
from cluster.api.validation.pods import pod_spec
from cluster.api.warnings import warnings_of
from cluster.machinery import json_document, memo, protobuf
from cluster.machinery.memo import content_key
from cluster.machinery.objects import Object, copy_for_update, copy_object
from cluster.machinery.server_side_apply import field_sets, managed_fields
from cluster.machinery.status_errors import ApiError
from tests.fakes.protobuf_encoder import envelope

NOW = "2026-01-01T00:00:00Z"
TOKEN = "kube-api-access-bcdfg"
REPLACEMENTS = ["", "Not Valid", "cache", "1500m", "0.1", 0, -1, 8080.0, 2**31, True, None, [], {}, {"unknown": 1}]


def spec(token: str = TOKEN) -> Object:
    container = {
        "name": "web",
        "image": "web:1",
        "ports": [{"name": "http", "containerPort": 8080}],
        "env": [{"name": "cache", "value": "1"}, {"name": "B", "value": "2"}],
        "resources": {"limits": {"cpu": "0.5", "memory": "64Mi"}},
        "readinessProbe": {"httpGet": {"port": "http"}},
        "volumeMounts": [{"name": "cache", "mountPath": "/cache"}, {"name": token, "mountPath": "/token"}],
    }
    projected = {"sources": [{"serviceAccountToken": {"path": "token", "expirationSeconds": 3607}}]}
    volumes = [{"name": "cache", "emptyDir": {}}, {"name": token, "projected": projected}]
    return {"serviceAccountName": "default", "containers": [container], "volumes": volumes}


def pod(of: Object, name: str = "web", **metadata: Any) -> Object:
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "a", **metadata}, "spec": of}


def deployment(of: Object) -> Object:
    template = {"metadata": {"labels": {"a": "b"}}, "spec": of}
    body = {"selector": {"matchLabels": {"a": "b"}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "a"}, "spec": body}


def places(value: Any) -> Iterator[tuple[Any, Any]]:
    for key in list(value) if isinstance(value, dict) else range(len(value)):
        yield value, key
        if isinstance(value[key], dict | list):
            yield from places(value[key])


def near_twins(count: int) -> Iterator[Object]:
    chance = random.Random(37)
    for _ in range(count):
        twin = spec()
        holder, key = chance.choice(list(places(twin)))
        if chance.random() < 0.2:
            del holder[key]
        else:
            holder[key] = chance.choice(REPLACEMENTS)
        yield copy_object(twin)


def created(obj: Object) -> Any:
    """Return everything that the steps of creating a Pod produce."""
    obj = copy_object(obj)
    empty: list[Any] = []
    try:
        unknown = schemas().normalize(PODS, obj, empty)
    except ApiError as error:
        return error.status
    defaults.apply_defaults(PODS, obj)
    managed_fields.on_update(PODS, None, obj, "test", NOW)
    errors = validation.validate_create(PODS, obj)
    return orjson.dumps(obj), unknown, empty, errors, [] if errors else warnings_of(PODS, obj)


def applied(of: Object) -> Any:
    """Return everything that the steps of applying a Deployment over an existing one produce."""
    live = managed_fields.apply(DEPLOYMENTS, None, deployment(spec()), "test", False, NOW)
    schemas().normalize(DEPLOYMENTS, live)
    defaults.apply_defaults(DEPLOYMENTS, live)
    before = orjson.dumps(live)
    try:
        obj = managed_fields.apply(DEPLOYMENTS, live, deployment(of), "test", False, NOW)
        schemas().normalize(DEPLOYMENTS, obj)
    except ApiError as error:
        return error.status
    defaults.apply_defaults(DEPLOYMENTS, obj)
    assert orjson.dumps(live) == before
    return orjson.dumps(obj), validation.validate_update(DEPLOYMENTS, obj, live)


@pytest.mark.parametrize("write", [lambda of: created(pod(of)), applied], ids=["create", "apply"])
def test_near_twins_get_the_same_results_with_and_without_memos(
    write: Callable[[Object], Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    specs = [spec(), *near_twins(200)]
    first, second = [write(entry) for entry in specs], [write(entry) for entry in specs]
    for cache in memo.all_memos():
        cache.clear()
        monkeypatch.setattr(cache, "entry_limit", 0)
    computed = [write(entry) for entry in specs]
    assert first == second == computed
    assert len({repr(value) for value in computed}) > 100


def test_pods_of_one_template_are_validated_once(monkeypatch: pytest.MonkeyPatch) -> None:
    assert not created(pod(spec()))[3]
    monkeypatch.delattr(pod_spec, "_check_pod_spec")
    assert not created(pod(spec("kube-api-access-zzzzz"), "other"))[3]


def test_token_volume_names_must_match_and_be_unique() -> None:
    other = "kube-api-access-zzzzz"
    unmounted, with_two, repeated = spec(), spec(), spec(other)
    unmounted["volumes"][-1]["name"] = other
    for changed in (with_two, repeated):
        changed["volumes"].insert(0, {"name": other, "emptyDir": {}})
    assert not created(pod(spec()))[3]
    assert not created(pod(with_two))[3]
    assert [error.reason for error in created(pod(unmounted))[3]] == ["FieldValueNotFound"]
    assert [error.reason for error in created(pod(repeated))[3]] == ["FieldValueDuplicate"]
    assert created(pod(spec("kube-api-access-ZZZZZ")))[3]


def test_validity_still_depends_on_the_pods_name_and_on_being_a_template() -> None:
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    ephemeral = spec()
    ephemeral["volumes"][0] = {"name": "cache", "ephemeral": {"volumeClaimTemplate": {"spec": claim}}}
    assert not created(pod(ephemeral))[3]
    assert "PVC name" in created(pod(ephemeral, "a" * 250))[3][0].message

    on_host = orjson.loads(created(pod(spec()))[0])["spec"] | {"hostNetwork": True}
    assert not pod_spec.validate_pod_spec("spec", on_host)
    assert pod_spec.validate_pod_spec("spec", on_host, in_pod=True)


def test_annotations_get_their_warnings_after_a_spec_without_any() -> None:
    assert created(pod(spec()))[4] == []
    annotations = {
        "scheduler.alpha.kubernetes.io/critical-pod": "",
        "seccomp.security.alpha.kubernetes.io/pod": "unconfined",
    }
    assert len(created(pod(spec(), annotations=annotations))[4]) == 2


def test_a_decoded_protobuf_spec_belongs_to_its_request() -> None:
    body = envelope(pod(spec()))
    expected = copy_object(first := protobuf.decode_envelope(body))
    for decoded in (first, protobuf.decode_envelope(body)):
        assert decoded == expected
        decoded["spec"]["containers"][0]["image"] = "changed"
    assert protobuf.decode_envelope(body) == expected


def test_field_sets_are_checked_and_sorted_after_a_valid_twin() -> None:
    for _ in range(2):
        assert list(field_sets.parse_sorted({"f:a": {}, "f:b": {}})) == ["f:a", "f:b"]
        assert list(field_sets.parse_sorted({"f:b": {}, "f:a": {}})) == ["f:a", "f:b"]
        with pytest.raises(ValueError, match="must be an object"):
            field_sets.parse_sorted({"f:a": {}, "f:b": []})


def test_values_that_json_cannot_tell_apart_have_no_key() -> None:
    assert [content_key({"a": value}) for value in (None, float("nan"), 2**64)] == [None] * 3
    assert len({content_key({"a": value}) for value in (1, 1.0, True, "1")}) == 4


def test_a_copy_for_an_update_shares_only_what_it_names() -> None:
    stored = orjson.loads(created(pod(spec()))[0])
    before = orjson.dumps(stored)
    copied = copy_for_update(stored)
    assert orjson.dumps(copied) == before
    copied["spec"]["containers"][0]["image"] = copied["metadata"]["managedFields"][0]["manager"] = "changed"
    assert orjson.dumps(stored) == before
    assert copy_for_update(stored, ("spec", "absent"))["spec"] is stored["spec"]


@pytest.mark.parametrize(
    "data", [b'{"a" :1,"a"\n:2}', b'{"a":":","a":1}', b'{"a":1,"a":"\\u003a"}', b'{"a":1,"\\u0061":"\\u003A"}']
)
def test_counting_colons_misses_no_duplicate_key(data: bytes) -> None:
    assert json_document.load(data)[1] == ['duplicate field "a"']
