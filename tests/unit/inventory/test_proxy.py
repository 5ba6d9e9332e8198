"""Where the setting `proxy` arrives: in units, in the API, and in the Pods that copy backups."""

import asyncio
import contextlib
import json
import re
from pathlib import Path
from types import SimpleNamespace

import pytest

import playbooks
from cluster.api import resources
from cluster.data.applications.changes.session import Session
from cluster.data.copies.pods import start as pod_start
from cluster.data.kinds import NETWORK_POLICIES
from cluster.data.repositories.repository import Bucket, Repository
from federation.agent import proxy as agent_proxy
from inventory.errors import InvalidInventoryError
from inventory.load import load_cluster
from inventory.model import FederationSettings
from inventory.settings.export import settings_variable
from inventory.settings.proxy import ENVIRONMENT
from playbooks.action_plugins.hanse_files import use_proxy
from provisioner.phases.apply_addons import apply_addons
from tests.fakes import virtual_time
from tests.fakes.memory_api import MemoryApi, MemoryClient

URL = "http://hosts:sesame@192.0.2.9:3128"


def load(federation=None, **settings):
    document = {"hosts": [{"name": "a", "address": "192.0.2.1"}], **settings}
    return load_cluster(json.dumps(document), "test", federation=federation)


def exported(spec):
    return settings_variable(spec, spec.hosts[0], str)


def test_only_the_services_that_connect_to_the_outside_read_the_private_file():
    templates = Path(playbooks.__path__[0]).glob("roles/*/templates/*.service.j2")
    units = [{"name": path.stem, "content": "[Service]\n"} for path in templates]
    roles, proxy = [{"files": []}, {"units": units}], exported(load(proxy=URL))["proxy"]

    use_proxy(roles, proxy)

    using = [unit for unit in units if unit["content"] == f"[Service]\nEnvironmentFile={ENVIRONMENT}\n"]
    assert (
        {unit["name"] for unit in using}
        == {*proxy["units"]}
        >= {"containerd.service", "etcd-offsite.service", "kubelet.service"}
    )
    assert all(unit["inputs"] == [ENVIRONMENT] for unit in using)
    assert not {"etcd.service", "kube-proxy.service"} & {*proxy["units"]}
    assert [(file["path"], file["mode"]) for file in roles[0]["files"]] == [(ENVIRONMENT, "0600")]
    [direct] = re.findall(r'NO_PROXY="(.*)"', proxy["file"]["content"])
    assert {"169.254.169.254", "10.96.0.0/16", ".cluster.local"} <= {*direct.split(",")}


def test_pull_proxy_keeps_containerd_and_changes_nothing_else():
    alone, both = (exported(load(pull_proxy="socks5://pulls.test:1080", **more)) for more in ({}, {"proxy": URL}))

    assert "containerd.service" not in both.pop("proxy")["units"]
    assert both == alone


def test_a_federation_has_a_proxy_too_and_it_must_be_one_that_all_clients_support():
    assert (
        "HANSE_PROXY_FOR_MEMBERS"
        in exported(load(FederationSettings(zone="fed.test"), proxy=URL))["proxy"]["file"]["content"]
    )
    with pytest.raises(InvalidInventoryError, match="a URL such as http://"):
        load(proxy="socks5://192.0.2.9:1080")


async def _api():
    api = MemoryApi()
    for name in ("kube-system", "kube-public", "shop"):
        await api.create(resources.NAMESPACES, {"metadata": {"name": name}})
    return api


@pytest.mark.parametrize("tenant_url", ["", "http://tenants:open@192.0.2.9:3128"])
async def test_copy_pods_get_the_proxy_without_the_hosts_password(tenant_url):
    client = MemoryClient(api := await _api())
    deny = {"podSelector": {}, "policyTypes": ["Egress"]}
    await api.create(NETWORK_POLICIES, {"metadata": {"name": "deny", "namespace": "shop"}, "spec": deny})
    session = Session(client, {"metadata": {"name": "copy", "namespace": "shop", "uid": "1"}})
    bucket = Bucket("https://s3.test/bucket", {})
    await apply_addons(client, load(proxy={"url": URL} | ({"tenant_url": tenant_url} if tenant_url else {})))

    await pod_start.start_pods(session, [], Repository(bucket, "a"), "restic", pod_start.Substitutes(), writable=False)

    variables = (await pod_start._with_proxy(client, bucket)).variables
    assert variables["HTTPS_PROXY"] == (tenant_url or "http://192.0.2.9:3128")
    assert "sesame" not in str(variables)
    [added] = (policy for policy in api.list(NETWORK_POLICIES) if policy["metadata"]["name"] != "deny")
    assert added["spec"]["egress"] == [
        {"ports": [{"protocol": "TCP", "port": 3128}], "to": [{"ipBlock": {"cidr": "192.0.2.9/32"}}]}
    ]

    await apply_addons(client, load())
    assert (await pod_start._with_proxy(client, bucket), api.list(resources.SECRETS)) == (bucket, [])


def test_an_agent_uses_its_clusters_proxy_and_ends_when_that_changes(monkeypatch):
    environment = {}
    monkeypatch.setattr(agent_proxy, "os", SimpleNamespace(environ=environment))

    async def story():
        client = MemoryClient(await _api())
        monkeypatch.setattr(agent_proxy, "ApiClient", lambda *_, **__: contextlib.nullcontext(client))
        await apply_addons(client, load(proxy=URL))
        agent = asyncio.create_task(agent_proxy.run_with_cluster_proxy(None, asyncio.Event().wait))
        await asyncio.sleep(10 * agent_proxy.INTERVAL)
        assert (environment["HTTPS_PROXY"], agent.done()) == (URL, False)
        await apply_addons(client, load())
        await asyncio.wait_for(agent, 2 * agent_proxy.INTERVAL)

    virtual_time.run(story())
