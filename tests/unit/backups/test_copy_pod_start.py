"""A copy Pod does not make `kubectl drain` ask for a flag, and a wrong password names its remedy."""

import base64

import pytest

from cluster.api.resources import PODS
from cluster.data.applications.changes.session import Session
from cluster.data.applications.claim_groups import ClaimGroup
from cluster.data.copies.pods import start as pod_start
from cluster.data.copies.pods.manifests import CopyPod
from cluster.data.copies.restic.process import Restic, Result
from cluster.data.repositories.repository import PASSWORD, declared_repository
from cluster.machinery.objects import Key
from cluster.machinery.status_errors import Forbidden

SECRET = {"metadata": {"namespace": "shop", "name": "keys"}, "data": {PASSWORD: base64.b64encode(b"hunter2")}}
REPOSITORY = declared_repository("claim:store", SECRET)


@pytest.mark.parametrize(
    ("policy", "is_root", "has_empty_dir"),
    [((), True, False), (("user",), False, False), (("read-only",), True, True), (("user", "read-only"), False, True)],
)
async def test_a_copy_pod_has_a_controller_and_an_empty_dir_only_if_a_policy_needs_it(policy, is_root, has_empty_dir):
    created = []

    class Admission:
        async def create(self, resource, pod, params=None):
            spec = pod["spec"]
            is_writable = not spec["containers"][0]["securityContext"]["readOnlyRootFilesystem"]
            if ("user" in policy and not spec["securityContext"]["runAsUser"]) or (
                "read-only" in policy and is_writable
            ):
                raise Forbidden("denied")
            if params:
                return pod
            created.append((resource, pod))
            return {"metadata": {"namespace": "shop", "name": "copy"}}

    session = Session(Admission(), {"metadata": {"namespace": "shop", "name": "hanse-backup", "uid": "1"}})
    plan = CopyPod(group=ClaimGroup(("data",)), image="restic", hostname="a", writable=False)

    assert (await pod_start._create(session, plan, REPOSITORY, {})).is_root == is_root

    [(resource, pod)] = created
    assert (resource, pod["metadata"]["ownerReferences"][0]["controller"]) == (PODS, True)
    assert any("emptyDir" in volume for volume in pod["spec"]["volumes"]) == has_empty_dir


def test_a_wrong_password_names_the_secret_and_a_remedy():
    restic = Restic(None, Key("shop", "copy"), REPOSITORY.of("shop"), True)

    message = str(restic._failure("backup", Result(12, b"", [])))

    assert f"Set the key {PASSWORD} of Secret shop/keys to" in message
    assert "hunter2" not in message
