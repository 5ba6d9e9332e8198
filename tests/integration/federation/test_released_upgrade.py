"""A federation that a released version stored opens completely, and upgrading it moves or restarts no Pod."""

import pytest

from cluster.api import resources
from cluster.client.discovery import preferred_resources
from cluster.testing import control_plane
from federation.api.resources import CLUSTERS, PLACEMENTS
from tests.federations.templates import stateful_set
from tests.integration.federation.members import config_map, deployment
from tests.integration.federation.operated import CLAIMS, Api, Operator, operated
from tests.integration.federation.recovery import WIKI, is_settled, secret
from tests.long_runs import long_run
from tests.packages import ROOT, call, installed
from tests.waiting import eventually

pytestmark = [long_run, pytest.mark.timeout(1200)]

RELEASED = "9abb33b1"
PODS = 12
KEPT_BY_THE_SERVER = ("Lease", "Event", "APIService")
MORE = """
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: logs, namespace: default}
spec:
  selector: {matchLabels: {app: logs}}
  template: {metadata: {labels: {app: logs}}, spec: {containers: [{name: logs, image: registry.test/logs:1}]}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web, namespace: default}
spec: {minAvailable: 2, selector: {matchLabels: {app: web}}}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: default}
spec: {selector: {app: web}, ports: [{port: 80}]}
"""


def stored(api):
    """Return the UID of every stored object that the API server does not create and delete by itself."""
    kinds, _ = api.call(preferred_resources)
    lasting = [one for one in kinds if {"create", "list"} <= one.verbs and one.kind not in KEPT_BY_THE_SERVER]
    return {one["metadata"]["uid"] for resource in lasting for one in api.items(resource)}


def test_federation_of_the_released_version_is_upgraded_without_touching_a_pod(tmp_path):
    call("git", "archive", "--prefix=source/", f"--output={tmp_path / 'source.tar'}", RELEASED, cwd=ROOT)
    call("tar", "-xf", "source.tar", cwd=tmp_path)
    python = installed(tmp_path / "venv", f"{tmp_path / 'source'}[operator]") / "python"
    with (
        control_plane(hollow_nodes=1) as one,
        control_plane(hollow_nodes=1) as other,
        operated(tmp_path / "hanse", python=str(python)) as old,
    ):
        members = {"east": Api(one.kubeconfig), "west": Api(other.kubeconfig)}
        for name, member in members.items():
            old.join(name, member)
        web, database = deployment("web", replicas=5), stateful_set("db", 4)
        for workload in (web, database):
            workload["spec"]["template"]["spec"]["containers"][0] |= {
                "resources": {},
                "envFrom": [{"configMapRef": {"name": "settings"}}, {"secretRef": {"name": "password"}}],
            }
        old.api.create(config_map("settings"), secret("first"), web, database)
        old.api.create_yaml(f"{WIKI}---{MORE}")

        def running():
            return {
                name: (member.pods(), {each["metadata"]["uid"] for each in member.items(CLAIMS)})
                for name, member in members.items()
            }

        eventually(lambda: sum(len(pods) for pods, _ in running().values()) == PODS, "all Pods run", timeout=180)
        eventually(lambda: is_settled(old.api), "everything is applied")
        before, objects = running(), stored(old.api)

        new = Operator(old.home)
        assert new.json("upgrade")["restarted"] == ["apiserver", "controller-manager", "dns-server"]
        assert "Nothing to do" in new.run("upgrade")

        def is_rewritten(member):
            policy = member.get(resources.named("statefulsets.apps"), "db")["spec"]
            return policy["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] == "Retain"

        eventually(lambda: all(map(is_rewritten, members.values())), "the new version has synced", timeout=120)
        new.api.create(config_map("later"))
        eventually(lambda: all(each.get(resources.CONFIG_MAPS, "later") for each in members.values()), "writes work")
        eventually(lambda: is_settled(new.api), "everything is applied again")
        assert running() == before
        assert objects <= stored(new.api)
        assert [each["status"]["phase"] for each in new.api.items(CLUSTERS)] == ["Ready", "Ready"]
        assert not [each for each in new.api.items(PLACEMENTS) if each["spec"].get("fault")]
