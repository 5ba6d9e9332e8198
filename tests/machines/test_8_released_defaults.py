"""Clusters that released versions created get the current defaults with the upgrade, and restart no Pod for that."""

import json
import re
import shlex

import pytest

from cluster.version import is_too_old
from tests.machines.conftest import WEB
from tests.machines.released_clusters import OLD, created_by
from tests.waiting import eventually

LEVEL = "pod-security.kubernetes.io/enforce"
AGENT = f"""
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: agent, namespace: logs}}
spec:
  selector: {{matchLabels: {{app: agent}}}}
  template:
    metadata: {{labels: {{app: agent}}}}
    spec: {{containers: [{{name: main, image: "{WEB}", securityContext: {{privileged: true}}}}]}}
"""
MIDDLEWARE = "traefik.ingress.kubernetes.io/router.middlewares=default-allow@kubernetescrd"
PRIVILEGED = ("run", "trial", f"--image={WEB}", "--privileged", "--dry-run=server")


def last_event(output):
    return json.loads(output.splitlines()[-1])


def settings_of(cluster):
    return last_event(cluster.must("inventory", OLD, "--json"))


def default_classes(cluster):
    return [line.split()[0] for line in cluster.kubectl("get", "storageclasses").splitlines() if "(default)" in line]


def containers(cluster):
    pods = cluster.get("pods", "--all-namespaces")["items"]
    return {
        pod["metadata"]["uid"]: [each["containerID"] for each in pod["status"]["containerStatuses"]] for pod in pods
    }


@pytest.mark.timeout(1500)
@pytest.mark.parametrize(("commit", "version"), [("76bce883", "0.4.0"), ("bd17b73f", "0.6.0")], ids=["0.4.0", "0.6.0"])
def test_an_upgraded_cluster_differs_from_a_new_one_only_in_its_exceptions(commit, version, operator, tmp_path):
    with created_by(commit, operator, tmp_path, "--nodes=2", "--ingress", shares_cache=True) as cluster:
        if is_too_old(version):
            cluster.require_refused(version, "cluster", OLD, "--dry-run")
            cluster.must("upgrade", OLD, f"--pause-after={OLD}-1")
            cluster.must("upgrade", OLD, "--back")
            assert f"runs Hanse {version}" in cluster.must("status", OLD)
        else:
            changes = last_event(cluster.must("cluster", OLD, "--dry-run", "--json"))["changes"]
            # The definitions of Hanse's own kinds come with `provision`, and restart nothing.
            assert [each for each in changes if not re.search("none differs|/addons/hanse/", each["what"])] == []

        cluster.kubectl("create", "namespace", "logs")
        cluster.kubectl("create", "-f", "-", stdin=AGENT)
        cluster.kubectl("rollout", "status", "-n", "logs", "daemonset/agent", "--timeout=100s")
        running, earlier = containers(cluster), settings_of(cluster)
        snapshot = last_event(cluster.must("etcd", "snapshot", OLD, "--json"))["snapshot"]

        cluster.kubectl("create", "ingress", "web", "--rule=web.test/*=web:80", f"--annotation={MIDDLEWARE}")
        stopped = cluster.provision("upgrade", OLD, timeout=900)
        assert (stopped.code, "Ingress default/web" in stopped.err) == (2, True), stopped.err
        [remedy] = re.findall(
            r"without that restriction, run `kubectl (.*)`", cluster.must("upgrade", OLD, "--dry-run")
        )
        cluster.kubectl(*shlex.split(remedy))

        plan = cluster.must("upgrade", OLD, "--dry-run")
        print(plan)
        assert [line for line in plan.splitlines() if "exception" in line] == [
            f"exception: label namespace logs with {LEVEL}=privileged, because DaemonSet agent needs more than "
            "baseline (privileged)"
        ]
        cluster.must("upgrade", OLD)

        assert containers(cluster) == running
        cluster.require_data()
        assert "violates PodSecurity" in cluster.try_kubectl(*PRIVILEGED).err
        assert "Nothing to do" in cluster.must("cluster", OLD, "--no-merge")
        assert "Nothing to do" in cluster.must("upgrade", OLD)
        upgraded = settings_of(cluster)
        eventually(lambda: default_classes(cluster) == ["instant"], "the default class has instant copies")
        cluster.kubectl("rollout", "restart", "-n", "logs", "daemonset/agent")
        cluster.kubectl("rollout", "status", "-n", "logs", "daemonset/agent", "--timeout=100s")
        cluster.kubectl("run", "new", f"--image={WEB}")
        cluster.kubectl("wait", "--for=condition=Ready", "pod/new", "--timeout=100s")
        assert "Seccomp:\t2" in cluster.kubectl("exec", "new", "--", "cat", "/proc/1/status")
        cluster.must("verify", OLD)

        running = containers(cluster)
        if is_too_old(version):
            assert f"is of Hanse {version}" in cluster.provision("upgrade", OLD, "--back").err
            cluster.must("etcd", "restore", OLD, snapshot)
            assert cluster.get("namespace", "logs")["metadata"]["labels"][LEVEL] == "privileged"
            assert "violates PodSecurity" in cluster.try_kubectl(*PRIVILEGED).err
        else:
            cluster.must("upgrade", OLD, "--back")
            assert (settings_of(cluster), containers(cluster)) == (earlier, running)
            assert default_classes(cluster) == ["local"]
            eventually(lambda: cluster.try_kubectl(*PRIVILEGED).code == 0, "the rollback admits privileged Pods again")

        cluster.must("destroy", OLD, "--purge")
        cluster.must("cluster", OLD, "--nodes=2", "--ingress", "--no-merge")
        new = settings_of(cluster)

    assert (new["kubernetes_version"] != upgraded["kubernetes_version"]) == ("kubernetes_version" in plan)
    assert upgraded | {"kubernetes_version": ""} == new | {"kubernetes_version": ""}
