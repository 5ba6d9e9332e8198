"""Dask's operator creates a cluster from a DaskCluster, scales it in both directions, and deletes it."""

import json
import tarfile

import pytest

from tests.machines.applications import SLOW, application
from tests.package_layers import layer_file
from tests.soak.software.images import DASK, HERE
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(3600)
COMPUTE = """
import json, distributed
with distributed.Client("tcp://sums-scheduler:8786", timeout=120) as client:
    names = [worker["name"] for worker in client.scheduler_info()["workers"].values()]
    squares = [client.submit(pow, number, 2, workers=[names[number % len(names)]]) for number in range(101)]
    total = client.submit(sum, squares).result()
    limits = client.run(lambda dask_worker: dask_worker.memory_manager.memory_limit)
print(json.dumps({"total": total, "workers": sorted(names), "limits": list(limits.values())}))
"""
"""Every worker computes some of the squares, so the workers have to send results to each other."""


def definitions(cluster):
    """Return the CustomResourceDefinitions that the Python package contains."""
    with tarfile.open(layer_file(cluster.home / "cache", DASK.layers[-1])) as layer:
        files = [member for member in layer if "/dask-kubernetes-operator/crds/" in member.name]
        return "\n---\n".join(layer.extractfile(member).read().decode() for member in files)


@pytest.fixture
def dask(cluster):
    image, manifests = DASK.load(cluster), definitions(cluster)
    cluster.kubectl("apply", "--server-side", "-f", "-", stdin=manifests, timeout=SLOW)
    try:
        cluster.kubectl("wait", "--for=condition=Established", "-f", "-", stdin=manifests, timeout=SLOW)
        with application(cluster, "dask") as installed:
            installed.apply((HERE / "dask_operator.yaml").read_text(), IMAGE=image)
            installed.wait_for_rollout("deployment/operator")
            installed.apply((HERE / "dask_cluster.yaml").read_text(), IMAGE=image)
            try:
                yield installed
            finally:
                # Only the running operator can remove its finalizers.
                installed.kubectl("delete", "daskclusters", "--all", f"--timeout={SLOW}s")
    finally:
        cluster.kubectl("delete", "-f", "-", stdin=manifests, timeout=SLOW)


def wait_for_workers(dask, count):
    """Wait until this many workers have Pods and are known to the scheduler, and return their names."""
    dashboard = dask.node_port("sums-scheduler")

    def workers():
        response = dashboard.request("GET", "/json/counts.json")
        pods = dask.pods("dask.org/component=worker").values()
        names = sorted(pod["metadata"]["name"].rsplit("-", 2)[0] for pod in pods)
        return response.status == 200 and response.json()["workers"] == len(names) == count and names

    return eventually(workers, f"there are {count} workers", timeout=SLOW)


def test_a_cluster_computes_scales_and_is_deleted(dask):
    dask.kubectl("wait", "--for=create", "service/sums-scheduler", "deployment/sums-scheduler", f"--timeout={SLOW}s")
    wait_for_workers(dask, 1)

    dask.kubectl("scale", "daskcluster/sums", "--replicas=2")
    workers = wait_for_workers(dask, 2)
    result = dask.kubectl("exec", "deployment/sums-scheduler", "--", "python3", "-c", COMPUTE)
    # A worker reads its memory limit from the container's cgroup.
    assert json.loads(result) == {"total": 338350, "workers": workers, "limits": [512 << 20] * 2}

    dask.kubectl("scale", "daskcluster/sums", "--replicas=1")
    assert set(wait_for_workers(dask, 1)) < set(workers)
    assert dask.log_lines("deployment/operator", r"\[(ERROR|WARNING) *\]") == []

    dask.kubectl("delete", "daskcluster/sums", f"--timeout={SLOW}s")
    owned = ("daskworkergroups,deployments,pods,services", "--selector=dask.org/cluster-name=sums")
    eventually(lambda: not dask.get(*owned)["items"], "the cluster's objects are deleted", timeout=SLOW)
