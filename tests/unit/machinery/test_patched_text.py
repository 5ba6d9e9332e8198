"""Key order in the error message for an object that a patch made invalid."""

from cluster.api import resources
from cluster.machinery.patches import patched_text


def test_untouched_parts_have_the_order_of_gos_fields_and_touched_ones_are_sorted() -> None:
    obj = {
        "kind": "Pod",
        "apiVersion": "v1",
        "spec": {"hostname": "h", "containers": [{"image": "i", "name": "c"}, {"image": "<", "name": "d"}]},
        "metadata": {"uid": "u", "labels": {"b": "", "a": ""}, "namespace": "n", "name": "p"},
    }

    text = patched_text.as_json(
        resources.PODS.shape, obj, [{"op": "replace", "path": "/spec/containers/0/image", "value": "i"}]
    )

    assert text == (
        '{"apiVersion":"v1","kind":"Pod","metadata":{"name":"p","namespace":"n","uid":"u","labels":{"a":"","b":""}},'
        '"spec":{"containers":[{"image":"i","name":"c"},{"name":"d","image":"\\u003c"}],"hostname":"h"}}'
    )


def test_merge_patch_touches_its_maps_and_everything_in_its_lists() -> None:
    patch = {"spec": {"containers": [{"name": "c", "image": "i"}]}}

    text = patched_text.as_json(resources.PODS.shape, {"spec": {**patch["spec"], "os": {"name": "linux"}}}, patch)

    assert text == '{"spec":{"containers":[{"image":"i","name":"c"}],"os":{"name":"linux"}}}'
