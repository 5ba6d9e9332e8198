"""What a drill may create, and when it is due."""

import datetime as dt

import pytest

from cluster.data.backups.drill_schedule import due_time, is_overdue, unpack_objects
from cluster.data.backups.isolation.objects import chosen, isolated, missing_reference, namespace_name
from cluster.data.errors import BackupError
from cluster.data.kinds import SESSION
from cluster.machinery.names import dns_label

NOW = dt.datetime(2027, 1, 15, 8, tzinfo=dt.UTC)
SPEC = {"schedule": "@daily", "repository": {"secretName": "repository"}}
PRIVILEGED = {"name": "init", "securityContext": {"privileged": True}}
CLAIM, HOST = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}, {"name": "sys", "hostPath": {}}


def named(kind, api_version="v1", name="a", **fields):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "namespace": "shop"}, **fields}


def workload(container=(), **spec):
    pod = {"metadata": {"labels": {SESSION: "hanse-backup"}}, "spec": {"containers": [dict(container)], **spec}}
    return named("Deployment", "apps/v1", spec={"template": pod})


def drill(result="Passed", time="2027-01-15T07:30:00Z", generation=1):
    last = {"result": result, "time": time, "observedGeneration": 1, "message": "it broke"}
    metadata = {"generation": generation, "creationTimestamp": "2027-01-01T00:00:00Z"}
    return {"metadata": metadata, "spec": SPEC, "status": {"lastResult": last}}


def test_only_kinds_that_stay_inside_the_namespace_are_created():
    outside = [
        named("CronJob", "batch/v1"),
        named("Job", "batch/v1"),
        named("Ingress", "networking.k8s.io/v1"),
        named("NetworkPolicy", "networking.k8s.io/v1"),
        named("ServiceExport", "multicluster.x-k8s.io/v1beta1"),
        named("Service", "serving.knative.dev/v1"),
        named("Endpoints"),
        named("Secret", name="repository"),
    ]
    role, inside = named("Role", "rbac.authorization.k8s.io/v1"), [named("Secret"), workload()]
    assert chosen([*outside, role, *inside], SPEC) == inside
    assert chosen([*outside, role], SPEC | {"apiServer": True}) == [role]


def test_a_copy_takes_no_address_port_or_priority_of_production():
    exposed = {"type": "LoadBalancer", "externalIPs": ["192.0.2.1"], "ports": [{"port": 80, "nodePort": 30080}]}
    service = named("Service", spec=exposed | {"externalTrafficPolicy": "Local"})
    service["metadata"]["annotations"] = {"external-dns.alpha.kubernetes.io/hostname": "shop.example.com"}
    assert isolated(service, "shop") == named("Service", spec={"type": "ClusterIP", "ports": [{"port": 80}]})

    copy = isolated(workload({"ports": [{"containerPort": 80, "hostPort": 80}]}, priorityClassName="high"), "drill")
    pod = {"metadata": {"labels": {}}, "spec": {"containers": [{"ports": [{"containerPort": 80}]}]}}
    assert copy["spec"]["template"] == pod


@pytest.mark.parametrize(
    "shared",
    [
        workload(hostNetwork=True),
        workload({"securityContext": {"privileged": True}}),
        workload(initContainers=[PRIVILEGED | {"restartPolicy": "Always"}], volumes=[CLAIM]),
        workload({"volumeMounts": [{"name": "sys"}]}, initContainers=[PRIVILEGED], volumes=[CLAIM, HOST]),
        *(workload(volumes=[{"name": "a", kind: {}}]) for kind in ("hostPath", "nfs", "csi")),
    ],
)
def test_a_workload_that_cannot_be_confined_is_refused(shared):
    with pytest.raises(BackupError, match="cannot be kept apart from production"):
        isolated(shared, "drill")


def test_only_required_references_are_missing():
    optional = workload({"envFrom": [{"secretRef": {"name": "a", "optional": True}}]}, serviceAccountName="default")
    projected = workload(volumes=[{"name": "a", "projected": {"sources": [{"configMap": {"name": "b"}}]}}])
    assert not missing_reference([optional, projected], {("ConfigMap", "b")})
    assert "Deployment a needs ConfigMap b" in missing_reference([optional, projected], {("Secret", "b")})


def test_long_names_get_valid_and_distinct_namespaces():
    first, second = (namespace_name("a" * 47 + "-" * 15 + last) for last in "bc")
    assert first != second
    assert not dns_label(first)


def test_a_drill_is_due_on_its_schedule_after_a_change_and_an_hour_after_a_failure():
    assert due_time(drill(), NOW) == dt.datetime(2027, 1, 16, tzinfo=dt.UTC)
    assert due_time(drill("Failed"), NOW) == NOW + dt.timedelta(minutes=30)
    assert due_time(drill(generation=2), NOW) == due_time(drill(time="2030-01-01T00:00:00Z"), NOW) == NOW


def test_a_drill_without_a_recent_result_is_overdue():
    assert not is_overdue(drill(), NOW + dt.timedelta(hours=17))
    assert is_overdue(drill(), NOW + dt.timedelta(hours=18))
    assert is_overdue({**drill(), "status": {}}, NOW)


def test_unreadable_objects_are_an_error():
    with pytest.raises(BackupError, match="compressed list of objects"):
        unpack_objects(b"[]")
