"""Which Pods make an application `NotFederated`."""

import pytest

from federation.applications.inventory.local_pods import claims_of_local_pods


def owned_by(kind, api_version="apps/v1"):
    return {"ownerReferences": [{"apiVersion": api_version, "kind": kind, "uid": kind, "controller": True}]}


def one(kind, **metadata):
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "files"}}]
    return {"kind": kind, "metadata": {"uid": kind, **metadata}, "spec": {"volumes": volumes}}


DEPLOYED = one("Pod", **owned_by("ReplicaSet")), one("ReplicaSet", **owned_by("Deployment"))


@pytest.mark.parametrize(
    "objects", [[one("Pod")], [one("Pod", **owned_by("Database", "db.test/v1"))], [*DEPLOYED, one("Deployment")]]
)
def test_a_pod_of_the_member_counts(objects):
    assert claims_of_local_pods(objects) == {"files"}


@pytest.mark.parametrize(
    "workloads",
    [
        [one("Deployment", labels={"federation.hanse.io/managed": "true"})],
        [one("Deployment", deletionTimestamp="2027-01-02T00:00:00Z")],
        [],
    ],
)
def test_a_pod_counts_at_no_stage_of_an_uninstallation(workloads):
    assert claims_of_local_pods([*DEPLOYED, *workloads]) == set()
