"""A real Prometheus behind a real API server, each limited to what its certificate allows."""

import asyncio
import contextlib
import pathlib
import ssl

import aiohttp
import pytest

from cluster.api.resources import SERVICES
from cluster.client.rest import ApiClient
from cluster.controller_manager.autoscaling.replicas import MetricError
from cluster.controller_manager.autoscaling.sources import MetricSources
from cluster.machinery.kubeconfig.client_config import ClientConfig
from cluster.machinery.labels import Selector
from tests.integration.conftest import TOKEN, Api, release_program, serving
from tests.integration.prometheus_programs import flags, prometheus, value_of, write_pki
from tests.ports import free_ports
from tests.waiting import until, until_equal

CONFIG = """
global: {{scrape_interval: 1s, scrape_timeout: 1s}}
scrape_configs:
  - job_name: apiserver
    scheme: https
    tls_config: {{ca_file: {serving}, cert_file: {pki}/prometheus.crt, key_file: {pki}/prometheus.key}}
    # As if it were a Pod that tells its own.
    static_configs: [{{targets: ["127.0.0.1:{port}"], labels: {{namespace: shop, pod: web-1, service: web}}}}]
"""


async def test_prometheus_scrapes_the_api_server_and_is_proxied_by_it(etcd_url: str, tmp_path: pathlib.Path) -> None:
    release_program("prometheus")
    write_pki(tmp_path)
    port, own = free_ports(2)
    async with serving(etcd_url, tmp_path / "server", *flags(tmp_path, port, own)) as api:
        status, response = await api.call("GET", "/prometheus/-/ready")
        assert status == 503
        assert "Prometheus at" in response["message"]
        config = CONFIG.format(serving=api.server.serving[0], pki=tmp_path, port=port)
        async with prometheus(tmp_path, own, config):
            async with asyncio.timeout(60):
                while await value_of(api, 'up{job="apiserver"}') != "1":  # noqa: ASYNC110  # the other side is a server
                    await asyncio.sleep(0.2)
            await until(lambda: value_of(api, "apiserver_request_total"), "the API server's series")
            body = b"query=up"
            posted = await api.call("POST", "/prometheus/api/v1/query", body, "application/x-www-form-urlencoded")
            assert posted[1]["data"]["result"]
            others = {"Impersonate-User": "other-user"}
            assert (await api.call("GET", "/prometheus/api/v1/query?query=up", **others))[0] == 403
            assert (await api.call("GET", "/metrics/nodes")) == (200, [])
            await only_apiservers_can_connect(tmp_path, own)
            reported = (await api.call("GET", "/apis"))[1]["groups"]
            preferred = {group["name"]: group["preferredVersion"]["version"] for group in reported}
            assert preferred["custom.metrics.k8s.io"] == "v1beta2"
            assert (await api.call("GET", "/apis/external.metrics.k8s.io/v1beta1"))[0] == 200
            assert (await api.call("GET", "/apis/external.metrics.k8s.io/v1"))[0] == 404
            await autoscalers_read_its_series(api)


async def test_pod_discovery_decodes_only_annotated_pods(etcd_url: str, tmp_path: pathlib.Path) -> None:
    write_pki(tmp_path)
    async with serving(etcd_url, tmp_path / "server", *flags(tmp_path, *free_ports(2))) as api:
        pods = f"{await api.namespace('discovery')}/pods"
        for name, annotations in (("scraped", {"prometheus.io/scrape": "true"}), ("plain", {})):
            container = {"name": "c", "image": "c", "ports": [{"containerPort": 9100}]}
            pod = {"metadata": {"name": name, "annotations": annotations}, "spec": {"containers": [container]}}
            assert (await api.call("POST", pods, pod))[0] == 201
            status = {"status": {"phase": "Running", "podIP": "10.244.0.5"}}
            assert (await api.call("PATCH", f"{pods}/{name}/status", status, "application/merge-patch+json"))[0] == 200
        await api.server.cache.catch_up()

        _, targets = await api.call("GET", "/metrics/pods")

        assert [(target["labels"]["pod"], target["targets"]) for target in targets] == [
            ("scraped", ["10.244.0.5:9100"])
        ]
        assert api.server.cache.register("pods").get("discovery", "plain")._decoded is None


async def autoscalers_read_its_series(api: Api) -> None:
    """Check that the autoscaler's own client can read metrics from Prometheus."""
    shop = await api.namespace("shop")
    for name, app in (("web-1", "web"), ("other", "other")):
        pod = {
            "metadata": {"name": name, "labels": {"app": app}},
            "spec": {"containers": [{"name": "c", "image": "c"}]},
        }
        assert (await api.call("POST", f"{shop}/pods", pod))[0] == 201
    authority = pathlib.Path(api.server.serving[0])
    async with ApiClient(ClientConfig(servers=(api.url,), ca_file=authority, token=TOKEN)) as client:
        sources = MetricSources(client)
        metric = {"name": "process_resident_memory_bytes"}
        # After a scrape that timed out, the series are stale and `up` is 0 until the next one.
        web = Selector.parse("app=web")
        samples = await until(lambda: sources.of_pods(metric, "shop", web), "the samples", ignore=(MetricError,))
        assert samples.keys() == {"web-1"}
        assert samples["web-1"].value > 1_000_000_000  # millibytes
        with pytest.raises(MetricError, match="could not find the metric process_resident_memory_bytes for pods"):
            await sources.of_pods(metric, "shop", Selector.parse("app=other"))
        service = {"kind": "Service", "name": "web", "apiVersion": "v1"}
        await until_equal(lambda: sources.of_object({"name": "up"}, "shop", service, SERVICES), 1000)
        namespace = {"kind": "Namespace", "name": "shop"}
        await until_equal(lambda: sources.of_object({"name": "up"}, "shop", namespace, None), 1000)
        chosen = {"name": "up", "selector": {"matchLabels": {"job": "apiserver"}}}
        await until_equal(lambda: sources.external(chosen, "shop"), 1000)
        with pytest.raises(MetricError, match="could not find the metric up"):
            await sources.external(chosen, "another")


async def only_apiservers_can_connect(pki: pathlib.Path, port: int) -> None:
    for certificate, comes_in in (("front-proxy-client", True), ("apiserver-kubelet-client", False)):
        context = ssl.create_default_context(cafile=pki / "ca.crt")
        context.load_cert_chain(pki / f"{certificate}.crt", pki / f"{certificate}.key")
        rejected = contextlib.nullcontext() if comes_in else pytest.raises(aiohttp.ClientError)
        async with aiohttp.ClientSession() as session:
            with rejected:
                async with session.get(f"https://127.0.0.1:{port}/prometheus/-/ready", ssl=context) as response:
                    assert response.status == 200
