"""What a member gets from the federation, and what the federation takes from a member."""

import asyncio
import contextlib
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

from cluster.acme.tls_secrets import RENEWAL_TIME
from cluster.api import resources
from cluster.api.acme.names import MANAGED
from cluster.api.resources import NAMESPACES, SECRETS
from cluster.client.rest import ApiClient
from cluster.clock import unix_time
from cluster.data.kinds import SCHEDULES, SESSION
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.api.resources import CLUSTERS, PLACEMENTS
from federation.controllers.certificates.certified_hosts import CertifiedHosts
from federation.host.lifecycle.guard_checks import guard_warnings
from federation.membership.fleet import Fleet
from federation.membership.leave import expel
from federation.migration.exposure import list_exposed, renew_certificates
from federation.placement.secret_uses import NEEDED_IN
from federation.placement.tenancy.allowed_clusters import NAMES as ALLOWED
from federation.recovery.privileges import privileged_adoptions
from federation.recovery.survey import survey
from tests.fakes.certificate_objects import secure_ingress
from tests.federations.simulated.objects import Objects
from tests.federations.simulated.placement import namespace, only, policy
from tests.federations.simulated.settling import settle
from tests.federations.simulated.stack import background, running_stack
from tests.integration.federation.members import deployment
from tests.waiting import until, until_equal

NAMES = ("east", "west", "edge")
RBAC = "rbac.authorization.k8s.io"
STANDBY = {"clusterAffinities": [{"affinityName": name, "clusterNames": [name]} for name in NAMES[:2]]}


def secret(name, labels=None, **values):
    """Every member asks for it, which decides only for one that is neither a certificate nor a repository's key."""
    annotations = {RENEWAL_TIME: "2099-01-01T00:00:00Z", NEEDED_IN: ",".join(NAMES)}
    metadata = {"name": name, "labels": labels or {}, "annotations": annotations}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": values}


def certificate(name):
    return secret(name, {MANAGED: "true"}, **{"tls.crt": "a", "tls.key": "b"}) | {"type": "kubernetes.io/tls"}


async def holders(api, name):
    placement = await api.get(PLACEMENTS, f"secret-{name}")
    return placement and sorted(entry["name"] for entry in placement["spec"].get("clusters") or ())


async def test_keys_reach_only_the_clusters_of_their_users_whichever_is_created_first(tmp_path):
    async with running_stack(tmp_path, NAMES) as stack:
        api = Objects(stack.api, "shop")
        await stack.wait_phase(*NAMES)
        await api.put(namespace("shop"), secret("repository", RESTIC_PASSWORD="a"), certificate("web"), secret("plain"))
        await until_equal(partial(holders, api, "plain"), sorted(NAMES))
        assert [await holders(api, name) for name in ("repository", "web")] == [[], []]

        await api.put(
            policy("web", "Ingress", "networking.k8s.io/v1", STANDBY, namespace="shop"),
            policy("db", SCHEDULES.kind, SCHEDULES.api_version, only("west"), namespace="shop"),
        )
        await settle()
        await api.put(secure_ingress("shop/web", "shop.example.com"))
        spec = {"schedule": "@daily", "repository": {"url": "claim:store", "secretName": "repository"}}
        await stack.api.create(SCHEDULES, {"metadata": {"name": "db", "namespace": "shop"}, "spec": spec})
        await until_equal(partial(holders, api, "web"), ["east", "west"])
        await until_equal(partial(holders, api, "repository"), ["west"])
        await api.delete(resources.named("ingresses.networking.k8s.io"), "web")
        await settle()
        assert [obj["metadata"]["name"] for obj in stack.members["edge"].objects(SECRETS, "shop")] == ["plain"]

        assert await list_exposed(stack.api, "edge") == [("shop", "plain", "other", "copy")]
        exposed = await list_exposed(stack.api, "west")
        assert [entry[1:3] for entry in exposed] == [("plain", "other"), ("repository",) * 2, ("web", "certificate")]
        await renew_certificates(stack.api, exposed)
        assert RENEWAL_TIME not in ((await api.get(SECRETS, "web"))["metadata"].get("annotations") or {})

        await api.put(policy("own", "Secret", "v1", only("edge"), namespace="shop", select={"name": "web"}))
        await until_equal(partial(holders, api, "web"), ["edge"])
        await settle()
        assert ("shop", "web", "certificate", "backups") in await list_exposed(stack.api, "west")


async def test_an_open_watch_of_an_expelled_agent_gets_no_new_secret(tmp_path):
    async with running_stack(tmp_path, ("east", "edge"), pulling="edge") as stack:
        api, seen = Objects(stack.api), []
        await stack.wait_phase("east", "edge")
        await api.put(secret("token", value="1"))
        await until_equal(partial(holders, api, "token"), ["east", "edge"])

        async def listen(thief):
            options = {"namespace": "default", "field_selector": "metadata.name=token", "timeout_seconds": 10**6}
            async for event in thief.watch(SECRETS, **options):
                seen.extend((event.object.get("data") or {}).values())

        async with ApiClient(replace(stack.config, token="edge")) as thief, background(listen(thief)) as watch:
            await until(lambda: seen)
            await api.put(secret("token", value="2"))
            await until(lambda: len(seen) == 2)
            await expel(stack.api, "edge")
            await api.put(secret("token", value="3"))
            await until(watch.done, "the watch to end")
        assert seen == ["MQ==", "Mg=="]


async def test_adoption_names_what_a_namespaces_administrator_could_not_have_written(tmp_path):
    def binding(role):
        metadata, subjects = {"name": role}, [{"kind": "User", "name": "thief"}]
        reference = {"apiGroup": RBAC, "kind": "ClusterRole", "name": role}
        fields = {"metadata": metadata, "roleRef": reference, "subjects": subjects}
        return {"apiVersion": f"{RBAC}/v1", "kind": "RoleBinding", **fields}

    async with running_stack(tmp_path, ("east",)) as stack, ApiClient(stack.members["east"].config) as east:
        api = Objects(stack.api, "shop")
        await stack.wait_phase("east")
        await api.put(namespace("shop"))
        await stack.back_up()
        await api.annotate(NAMESPACES, "shop", ALLOWED, "east,edge")
        await api.put(binding("edit"), binding("cluster-admin"), deployment("web", "shop"))
        await asyncio.sleep(20)
        await stack.restore()
        await asyncio.sleep(20)

        refs = await privileged_adoptions(stack.api, await survey(stack.api, {"east": east}))

        assert [(ref.kind, ref.name) for ref in refs] == [("Namespace", "shop"), ("RoleBinding", "cluster-admin")]
        assert not await api.items(PLACEMENTS)


async def test_a_certified_host_is_reserved_until_the_certificate_expires(stack):
    records, api = CertifiedHosts(stack.api), Objects(stack.api, "later")
    await api.put(namespace("later"))
    async with background(records.informer.run()), background(records.run()):
        await records.keep("first", {"shop.example.com": "2026-01-01T00:00:00Z"}, unix_time() + 60)
        assert "listed it first" in (await api.put(secure_ingress("later/web", "shop.example.com"))).warnings
        await asyncio.sleep(61)
    assert not await api.within(SYSTEM_NAMESPACE).items(resources.CONFIG_MAPS, "federation.hanse.io/certified-for")


async def test_the_upgrade_names_roles_that_read_placements_but_not_protected_applications(tmp_path):
    def role(kind, name, *plurals, group="federation.hanse.io"):
        return {
            "apiVersion": "rbac.authorization.k8s.io/v1",
            "kind": kind,
            "metadata": {"name": name} | ({"namespace": "shop"} if kind == "Role" else {}),
            "rules": [{"apiGroups": [group], "resources": [plural], "verbs": ["get", "list"]} for plural in plurals],
        }

    async with running_stack(tmp_path, NAMES[:1]) as stack:
        await Objects(stack.api, "shop").put(
            namespace("shop"),
            role("Role", "status", "placements"),
            role("ClusterRole", "monitor", "placements", group="*"),
            role("ClusterRole", "corrected", "placements", "protectedapplications"),
            role("ClusterRole", "everything", "*"),
            role("ClusterRole", "other-group", "placements", group="example.com"),
            role("ClusterRole", "system:earlier-default", "placements"),
        )

        warnings = await guard_warnings(Fleet(stack.api, {}, {}), "example.com")

    assert [warning.split()[1] for warning in warnings] == ["shop/status", "monitor"]


async def test_the_upgrade_names_what_an_earlier_release_allowed(tmp_path):
    async with running_stack(tmp_path, NAMES[::2]) as stack, contextlib.AsyncExitStack() as exits:
        api = Objects(stack.api, "shop")
        await stack.wait_phase(*NAMES[::2])
        await api.put(
            namespace("shop"),
            secret("web"),
            policy("a", "Ingress", "networking.k8s.io/v1", only("east"), namespace="shop"),
        )
        await until_equal(partial(holders, api, "web"), ["east", "edge"])
        clusters = {name: await api.get(CLUSTERS, name) for name in stack.members}
        members = {
            name: SimpleNamespace(client=await exits.enter_async_context(ApiClient(member.config)))
            for name, member in stack.members.items()
        }
        assert await guard_warnings(Fleet(stack.api, clusters, members), "example.com") == []

        await stack.stop_manager()
        await api.delete(SECRETS, "web")
        labeled = deployment("web", "shop")
        labeled["spec"]["template"]["metadata"]["labels"] = {**labeled["spec"]["selector"]["matchLabels"], SESSION: "a"}
        await api.put(certificate("web"), secure_ingress("shop/web", "*.example.com"), labeled)
        await stack.members["edge"].crash()

        warnings = await guard_warnings(Fleet(stack.api, clusters, members), "example.com")

        expected = ("edge was not checked", "shop/web for *.example.com", "shop/web will be deleted in edge", SESSION)
        assert [text in warning for text, warning in zip(expected, warnings, strict=True)] == [True] * 4, warnings
