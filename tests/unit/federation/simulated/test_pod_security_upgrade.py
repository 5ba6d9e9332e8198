"""The upgrade of a federation labels the namespaces whose templates need more than `baseline`, and only once."""

from dataclasses import replace
from unittest import mock

from cluster.api.pod_security import ENFORCE, level_of
from cluster.api.resources import DEPLOYMENTS, NAMESPACES
from federation.apiserver.profile import profile
from federation.membership.fleet import Fleet
from federation.upgrades.from_0_6.pod_security import privileged_namespaces
from tests.federations.simulated import stack as stacks
from tests.integration.federation.members import deployment


async def install(api, namespace, labels=None, **pod):
    if namespace != "default":
        await api.create(NAMESPACES, {"metadata": {"name": namespace, "labels": labels or {}}})
    obj = deployment("web", namespace)
    obj["spec"]["template"]["spec"] |= pod
    await api.create(DEPLOYMENTS, obj)


async def test_only_templates_from_before_the_default_get_the_label(tmp_path):
    with mock.patch.object(stacks, "profile", lambda *given: replace(profile(*given), admission_defaults={})):
        async with stacks.running_apiserver(tmp_path) as earlier:
            await install(earlier.api, "plain")
            await install(earlier.api, "chosen", {ENFORCE: "baseline"}, hostPID=True)
            for name in ("default", "agents"):
                await install(earlier.api, name, hostNetwork=True)

            changes = await privileged_namespaces(Fleet(earlier.api, {}, {}))
            for change in changes:
                await change.record()

            assert [change.text.split()[1] for change in changes] == ["agents", "default"]
            assert level_of(await earlier.api.get(NAMESPACES, "agents")) == "privileged"
            assert await privileged_namespaces(Fleet(earlier.api, {}, {})) == []


async def test_template_of_a_tenant_gains_nothing_from_a_later_upgrade(stack):
    await install(stack.api, "team", hostPID=True)

    assert await privileged_namespaces(Fleet(stack.api, {}, {})) == []
