"""People and operators write to the objects that the federation propagates. The members have real API servers."""

import asyncio

import pytest

from cluster.api.resources import CONFIG_MAPS, DEPLOYMENTS, SERVICES, Resource
from federation.api.resources import PLACEMENTS
from tests.federations.templates import DEFINITIONS, widget_definition
from tests.integration.federation.members import config_map, deployment
from tests.waiting import until, until_equal

pytestmark = pytest.mark.asyncio(loop_scope="module")
WIDGETS = Resource("example.com", "v1", "widgets", "Widget", namespaced=True)


def service(*ports):
    spec = {"ports": [{"name": "http", "port": port, "targetPort": 8080} for port in ports]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": spec}


def web(namespace, **container):
    result = deployment("web", namespace)
    result["spec"]["template"]["spec"]["containers"][0] |= {"resources": {}, **container}
    return result


async def create_with_kubectl(objects, resource, obj):
    response = await objects.send("POST", f"{objects.path(resource)}?fieldManager=kubectl-client-side-apply", obj)
    assert not response.error


async def edit(member, resource, path, value):
    await until(lambda: member.get(resource, "web"))
    change = [{"op": "replace", "path": path, "value": value}]
    await member.patch(resource, "web", change, patch_type="json", field_manager="kubectl-edit")


async def container_in(member):
    return (await member.get(DEPLOYMENTS, "web"))["spec"]["template"]["spec"]["containers"][0]


async def states(api, placement):
    return [entry["state"] for entry in (await api.get(PLACEMENTS, placement)).get("status", {}).get("clusters", ())]


async def test_an_edited_port_is_reverted_and_can_be_changed_afterwards(two_members):
    api, _, east, _ = await two_members.new_namespace("port")

    async def ports():
        return [port["port"] for port in (await east.get(SERVICES, "web"))["spec"]["ports"]]

    await api.put(service(80))
    await edit(east, SERVICES, "/spec/ports/0/port", 81)
    await until_equal(ports, [80])

    await api.patch(SERVICES, "web", {"spec": {"ports": [{"name": "other", "port": 82}]}})
    await until_equal(ports, [82])


async def test_an_edit_that_excludes_the_templates_field_is_reverted_and_another_one_stays(two_members):
    api, _, east, _ = await two_members.new_namespace("variable")
    await api.put(web(api.namespace, env=[{"name": "MODE", "value": "fast"}]))
    await edit(east, DEPLOYMENTS, "/spec/template/spec/securityContext", {"runAsUser": 7})
    from_field = {"name": "MODE", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}
    await edit(east, DEPLOYMENTS, "/spec/template/spec/containers/0/env/0", from_field)

    async def variables():
        return (await container_in(east))["env"]

    await until_equal(variables, [{"name": "MODE", "value": "fast"}])
    assert (await east.get(DEPLOYMENTS, "web"))["spec"]["template"]["spec"]["securityContext"] == {"runAsUser": 7}


async def test_what_is_removed_from_a_template_is_removed_from_an_adopted_object(two_members):
    api, _, east, _ = await two_members.new_namespace("adopted")
    await until(lambda: east.get(CONFIG_MAPS, "kube-root-ca.crt"))
    settings, app = (
        config_map("settings", api.namespace, a="1", debug="on"),
        web(api.namespace, env=[{"name": "DEBUG"}]),
    )
    await create_with_kubectl(east, CONFIG_MAPS, {**settings, "data": {**settings["data"], "own": "x"}})
    await create_with_kubectl(east, DEPLOYMENTS, {**app, "spec": {**app["spec"], "replicas": 1}})
    await api.put(settings, app)
    for placement in ("configmap-settings", "deployment.apps-web"):
        await until_equal(lambda placement=placement: states(api, placement), ["Applied"] * 2)

    await api.put(config_map("settings", api.namespace, a="1"), web(api.namespace))

    async def rest():
        return (await east.get(CONFIG_MAPS, "settings"))["data"], (await container_in(east)).get("env")

    await until_equal(rest, ({"a": "1", "own": "x"}, None))


async def test_only_the_finalizers_in_a_manifest_do_not_delay_the_deletion_of_a_custom_resource(two_members):
    api, _, east, _ = await two_members.new_namespace("finalizers")
    await api.client.create(DEFINITIONS, widget_definition("example.com"))
    metadata = {"name": "db", "finalizers": ["example.com/delete-pods-in-order"]}

    async def create():
        widget = {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": metadata}
        response = await api.send("POST", f"{api.path(WIDGETS)}?fieldManager=helm", widget)
        return not response.error and response

    assert "are not propagated" in (await until(create)).warnings
    await until(lambda: east.get(WIDGETS, "db"))
    added = [{"op": "add", "path": "/metadata/finalizers/-", "value": "example.com/keep"}]
    await api.patch(WIDGETS, "db", added, patch_type="json", field_manager="kubectl-patch")

    await api.delete(WIDGETS, "db")
    await asyncio.sleep(5)
    assert (await api.get(WIDGETS, "db"))["metadata"]["finalizers"] == ["example.com/keep"]
    assert await east.get(WIDGETS, "db")

    await api.patch(WIDGETS, "db", {"metadata": {"finalizers": None}})
    await until(lambda: east.lacks(WIDGETS, "db"))
