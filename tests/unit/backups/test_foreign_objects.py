"""What a backup or another cluster says gives it no volume of an administrator, and no privileges."""

import datetime as dt

import pytest

from cluster.data.applications.changes.privileges import violates_baseline
from cluster.data.applications.changes.provided_volumes import Storage, provided_claim
from cluster.data.applications.claim_groups import ClaimGroup
from cluster.data.backups.validation import fault_in_objects, fault_in_summary
from cluster.data.copies.pods.manifests import CopyPod

DEFAULT = {"storageclass.kubernetes.io/is-default-class": "true"}
CLASSES = [
    {"metadata": {"name": "manual"}, "provisioner": "kubernetes.io/no-provisioner"},
    {"metadata": {"name": "local", "annotations": DEFAULT}, "provisioner": "local.hanse.io"},
]
SIZE = {"resources": {"requests": {"storage": "1Gi"}}}


def named(kind, api_version="v1", **fields):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": "a", "namespace": "shop"}, **fields}


def workload(**spec):
    return named("Deployment", "apps/v1", spec={"template": {"spec": spec}})


def volume(storage_class, claim="", size="1Gi"):
    holder = {"claimRef": {"namespace": "shop", "name": claim}} if claim else {}
    return {"metadata": {}, "spec": {"storageClassName": storage_class, "capacity": {"storage": size}, **holder}}


def users_of(spec, replicas=1, **metadata):
    claim = named("PersistentVolumeClaim", spec=SIZE | spec)
    claim["metadata"] |= metadata
    fields = {"template": {"spec": {}}, "volumeClaimTemplates": [claim], "replicas": replicas}
    ephemeral = workload(volumes=[{"name": "a", "ephemeral": {"volumeClaimTemplate": claim}}])
    return claim, named("StatefulSet", "apps/v1", spec=fields), ephemeral


def binding(objects, *volumes, **storage_classes):
    return [provided_claim(obj, "shop", Storage(CLASSES, volumes), storage_classes) for obj in objects]


@pytest.mark.parametrize(
    "objects",
    [
        users_of({"storageClassName": ""}),
        users_of({"storageClassName": "manual"}),
        users_of({"selector": {"matchLabels": {"a": "b"}}}),
        users_of({"storageClassName": "local"}, annotations={"volume.beta.kubernetes.io/storage-class": "manual"}),
    ],
)
def test_a_claim_that_needs_an_existing_volume_is_found_in_every_form(objects):
    assert binding(objects) == ["a", "a-a-0", "a-a"]


def test_only_a_template_keeps_the_name_of_its_volume():
    assert binding(users_of({"volumeName": "host"}), local="local") == ["", "a-a-0", "a-a"]


def test_a_free_volume_counts_even_in_a_class_with_a_provisioner():
    assert not any(binding(users_of({}), volume("manual"), volume("local", "other"), volume("local", size="1Mi")))
    assert all(binding(users_of({}), volume("local")))


def test_a_reservation_or_a_mapping_is_consent():
    claim, stateful_set, _ = users_of({"storageClassName": "manual"}, replicas=2)
    reserved = [volume("manual", name) for name in ("a", "a-a-0", "a-a-1")]

    assert binding([claim, stateful_set], *reserved) == binding([claim, stateful_set], manual="manual") == ["", ""]
    assert binding([claim, stateful_set], volume("local", "a"), reserved[1]) == ["a", "a-a-0"]


def test_the_pod_that_restores_files_takes_no_selinux_type_from_the_source():
    group = ClaimGroup(("data",), selinux={"type": "spc_t", "user": "root", "level": "s0:c1,c2"})
    pod = CopyPod(group=group, image="restic", hostname="a", writable=True).manifest({"labels": {}})

    assert not violates_baseline(pod)
    assert pod["spec"]["securityContext"]["seLinuxOptions"] == {"level": "s0:c1,c2"}


@pytest.mark.parametrize(
    "obj",
    [
        {},
        named("Secret") | {"kind": ["Secret"]},
        named("Secret") | {"metadata": {"name": "a", "labels": {"a": 1}}},
        named("Secret") | {"metadata": {"name": "a", "ownerReferences": [{}]}},
        named("PersistentVolumeClaim"),
        named("PersistentVolumeClaim", spec={"selector": {"matchLabels": 1}}),
        named("Service"),
        named("ServiceAccount") | {"metadata": {"name": "default"}, "imagePullSecrets": 1},
        named("Deployment", "apps/v1", spec={"template": {"spec": 1}}),
        named("CronJob", "batch/v1", spec={}),
    ],
)
def test_a_malformed_object_is_named(obj):
    assert "malformed" in fault_in_objects([workload(), obj])


@pytest.mark.parametrize(
    "values",
    [
        {"names": ["a; reboot"]},
        {"names": ["--force"]},
        {"origins": ["a\n"]},
        {"claims": ["../../etc"]},
        {"times": [dt.datetime.max.replace(tzinfo=dt.UTC)]},
        {"numbers": [2**64]},
    ],
)
def test_a_value_that_would_harm_its_reader_is_invalid(values):
    assert fault_in_summary(**values)
    assert not fault_in_summary(names=["db-20270101-000000-ab12"], origins=[""], claims=["data-db-0"], numbers=[0])
