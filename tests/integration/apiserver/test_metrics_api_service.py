"""An extension API server can register the metrics API."""

from pathlib import Path

from cluster.api import versions
from tests.integration.conftest import Api, serving
from tests.waiting import until_equal

SERVICES = "/apis/apiregistration.k8s.io/v1/apiservices"
NAME = "v1beta1.metrics.k8s.io"
SPEC = {"group": "metrics.k8s.io", "version": "v1beta1", "groupPriorityMinimum": 100, "versionPriority": 100}
NODE_METRICS = "/apis/metrics.k8s.io/v1beta1/nodes"


async def wait_for_status(api: Api, path: str, expected: int) -> None:
    async def status() -> int:
        return (await api.call("GET", path))[0]

    await until_equal(status, expected)


async def test_metrics_server_replaces_the_built_in_api_until_it_is_removed(tmp_path: Path) -> None:
    async with serving(f"embedded://{tmp_path}/store.db", tmp_path) as api:
        await wait_for_status(api, NODE_METRICS, 200)
        spec = {**SPEC, "service": {"namespace": "kube-system", "name": "metrics-server"}}
        assert (await api.call("POST", SERVICES, {"metadata": {"name": NAME}, "spec": spec}))[0] == 201
        await wait_for_status(api, NODE_METRICS, 503)  # the Service does not exist
        await api.call("DELETE", f"{SERVICES}/{NAME}")
        await wait_for_status(api, NODE_METRICS, 200)


async def test_discovery_lists_only_the_version_of_metrics_server(tmp_path: Path) -> None:
    async def listed() -> list[str]:
        _, group = await api.call("GET", "/apis/metrics.k8s.io")
        return [version["version"] for version in group["versions"]]

    with versions.serving("1.37"):
        async with serving(f"embedded://{tmp_path}/store.db", tmp_path) as api:
            spec = {**SPEC, "service": {"namespace": "kube-system", "name": "metrics-server"}}
            assert (await api.call("POST", SERVICES, {"metadata": {"name": NAME}, "spec": spec}))[0] == 201
            await until_equal(listed, ["v1beta1"])
            await api.call("DELETE", f"{SERVICES}/{NAME}")
            await until_equal(listed, ["v1", "v1beta1"])
