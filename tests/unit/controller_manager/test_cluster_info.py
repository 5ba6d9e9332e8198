"""kube-public/cluster-info follows the CA and the API servers."""

import base64
from pathlib import Path

import yaml

from cluster.api import resources
from cluster.controller_manager.certificates.cluster_info import server_url
from cluster.controller_manager.context import ManagerSettings
from tests.fakes import virtual_time
from tests.fakes.controller_world import managed, settle
from tests.fakes.memory_api import MemoryApi, MemoryClient

CONTROLLERS = "root-ca-cert-publisher,cluster-info-publisher"


def endpoints(address: str) -> dict:
    subset = {"addresses": [{"ip": address}], "ports": [{"port": 6443}]}
    return {"metadata": {"name": "kubernetes", "namespace": "default"}, "subsets": [subset]}


def test_it_follows_changes_until_a_user_takes_it_over(tmp_path: Path) -> None:
    ca_file = tmp_path / "ca.crt"
    ca_file.write_text("old")

    async def story() -> None:
        api = MemoryApi()
        admin = MemoryClient(api)

        async def published() -> tuple[str, bytes]:
            await settle(api)
            config = yaml.safe_load(api.get(resources.CONFIG_MAPS, "kube-public", "cluster-info")["data"]["kubeconfig"])
            cluster = config["clusters"][0]["cluster"]
            return cluster["server"], base64.b64decode(cluster["certificate-authority-data"])

        await admin.create(resources.NAMESPACES, {"metadata": {"name": "kube-public"}})
        await admin.create(resources.ENDPOINTS, endpoints("10.0.0.1"))
        async with managed(api, CONTROLLERS, settings=ManagerSettings(root_ca_file=ca_file)):
            assert await published() == ("https://10.0.0.1:6443", b"old")
            ca_file.write_text("new")
            await admin.update(resources.ENDPOINTS, endpoints("10.0.0.2"))
            assert await published() == ("https://10.0.0.2:6443", b"new")
            ca_file.write_text("")
            assert await published() == ("https://10.0.0.2:6443", b"new")
            unlabelled = {"metadata": {"labels": None}}
            await admin.patch(resources.CONFIG_MAPS, "cluster-info", unlabelled, namespace="kube-public")
            await admin.update(resources.ENDPOINTS, endpoints("10.0.0.3"))
            assert await published() == ("https://10.0.0.2:6443", b"new")

    virtual_time.run(story())


def test_virtual_ip_is_preferred() -> None:
    assert server_url("fd00::1", endpoints("10.0.0.1")) == "https://[fd00::1]:6443"
    assert server_url("", {}) == ""
