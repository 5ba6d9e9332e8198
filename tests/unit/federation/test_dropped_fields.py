"""Which differences between a sent and a stored object count as fields that the member does not support."""

import pytest

from cluster.api.defaults import apply_defaults
from cluster.api.resources import by_kind
from cluster.machinery.objects import copy_object
from federation.controllers.member_sync.reports import MemberStatus
from federation.controllers.member_sync.status_reporter import status_with
from federation.placement.dropped_fields import ALLOW, dropped_fields, members_dropping_fields, undeclared_fields


def workload(kind="Deployment", **pod):
    container = {"name": "web", "image": "example.com/web:1", "resources": {"limits": {"cpu": "1"}}}
    spec = {"template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container], **pod}}}
    obj = {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": "web"}, "spec": spec}
    apply_defaults(by_kind("apps/v1", kind), obj)
    return obj


def pod_of(obj):
    return obj["spec"]["template"]["spec"]


@pytest.mark.parametrize(("field", "value"), [("hostnameOverride", "db.example.com"), ("hostUsers", False)])
def test_a_missing_field_is_reported(field, value):
    assert dropped_fields(workload(**{field: value}), workload()) == [f"spec.template.spec.{field}"]


def test_a_dropped_volume_is_reported_with_its_mount():
    scratch = {"name": "scratch", "emptyDir": {}}
    sent = workload(volumes=[{"name": "model", "image": {"reference": "example.com/model:1"}}, scratch])
    pod_of(sent)["containers"][0]["volumeMounts"] = [{"name": "model", "mountPath": "/model"}]
    assert dropped_fields(sent, workload(volumes=[scratch])) == [
        "spec.template.spec.containers[web].volumeMounts",
        "spec.template.spec.volumes[model]",
    ]


def test_a_field_that_only_has_its_default_is_not_reported():
    sent, stored = workload("StatefulSet"), workload("StatefulSet")
    del stored["spec"]["persistentVolumeClaimRetentionPolicy"]
    assert dropped_fields(sent, stored) == []
    sent["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] = "Delete"
    assert dropped_fields(sent, stored) == ["spec.persistentVolumeClaimRetentionPolicy"]


def test_the_usual_changes_of_webhooks_are_not_reported():
    sent = workload(hostNetwork=False, tolerations=[{"key": "a", "operator": "Exists"}])
    stored = copy_object(sent)
    del pod_of(stored)["hostNetwork"]
    pod_of(stored)["tolerations"].insert(0, {"key": "b"})
    pod_of(stored)["containers"][0] |= {"image": "mirror.example.com/web:1", "resources": {}}
    pod_of(stored)["containers"].insert(0, {"name": "proxy", "image": "example.com/proxy:1"})
    assert dropped_fields(sent, stored) == []


def test_fields_that_server_side_apply_does_not_know_are_read_from_its_error():
    start = "failed to create typed patch object (default/db; apps/v1, Kind=Deployment): "
    one = ".spec.template.spec.hostnameOverride: field not declared in schema"
    other = '.spec.template.spec.volumes[name="model"].image: field not declared in schema'
    assert undeclared_fields(start + one) == ["spec.template.spec.hostnameOverride"]
    assert len(undeclared_fields(f"{start}errors:\n  {one}\n  {other}")) == 2
    assert undeclared_fields("etcdserver: request timed out") == []


def test_a_report_outlasts_the_copy_and_expires_with_the_template_the_overrides_or_the_version():
    template = {"metadata": {"uid": "u", "generation": 2}}
    dropped = {"fields": ["spec.x"], "generation": 2, "kubernetesVersion": "v1.34.3"}
    placement = {"metadata": {}, "spec": {"template": template["metadata"], "clusters": [{"name": "old"}]}}
    placement["status"] = status_with(placement, {"old": MemberStatus("Failed", "u", dropped=dropped)}, "now")
    placement["spec"]["clusters"] = []
    placement["status"] = status_with(placement, {"old": MemberStatus("Gone", "u")}, "now")

    versions = {"old": "v1.34.3"}
    expected = {"old": "the cluster (v1.34.3) does not support spec.x"}
    assert members_dropping_fields(placement, template, "", versions) == expected
    assert members_dropping_fields(placement, template, "", {"old": "v1.36.0"}) == {}
    assert members_dropping_fields(placement, template, "other", versions) == {}
    for change in ({"generation": 3}, {"uid": "new"}, {"annotations": {ALLOW: "true"}}):
        assert members_dropping_fields(placement, {"metadata": template["metadata"] | change}, "", versions) == {}
    placement["spec"]["template"] = {"uid": "u", "generation": 3}
    assert status_with(placement, {}, "now")["clusters"] == []
