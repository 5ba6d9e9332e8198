"""Real API servers say what a failover or a move could not create, and object to nothing that would succeed."""

import asyncio
import dataclasses
import secrets

import pytest
import pytest_asyncio
import yaml

from cluster.api.resources import NAMESPACES, PODS, SERVICES, named
from cluster.client.rest import ApiClient
from cluster.data.errors import BackupError
from cluster.data.kinds import CLAIMS, DEFINITIONS
from cluster.machinery.objects import Key
from cluster.machinery.patches import merge_patch
from federation.applications.dry_runs.planned import Planned, operated_pod
from federation.applications.dry_runs.prerequisites import copy_prerequisites
from federation.applications.dry_runs.target import ask
from federation.applications.state.reading import read_data_state
from federation.migration.promote import Refused
from tests.fakes.fake_member import FakeMember
from tests.federations.simulated.moved_database import SETS, apply, install, running_sites
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")
PRIORITY_CLASSES = named("priorityclasses.scheduling.k8s.io")
CONTAINER = {"name": "main", "image": "registry.test/main"}
STORAGE = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


def manifest(version, kind, name, **fields):
    scope = {} if kind.endswith(("Class", "Definition", "Policy", "Configuration")) else {"namespace": "NAMESPACE"}
    return {"apiVersion": version, "kind": kind, **fields, "metadata": {"name": name, **scope}}


def workload(kind="Deployment", name="web", replicas=1, container=None, **pod):
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [CONTAINER | (container or {})], **pod}}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
    claims = (
        {"volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": STORAGE}]} if kind == "StatefulSet" else {}
    )
    return manifest("apps/v1", kind, name, spec=spec | claims)


def cron_job(**pod):
    template = {"spec": {"containers": [CONTAINER], "restartPolicy": "Never", **pod}}
    spec = {"schedule": "@daily", "jobTemplate": {"spec": {"template": template}}}
    return manifest("batch/v1", "CronJob", "report", spec=spec)


def service(name="web", port=None, **spec):
    return manifest(
        "v1", "Service", name, spec={"selector": {"app": name}, "ports": [{"port": 443, **(port or {})}], **spec}
    )


def claim(name, **spec):
    return manifest("v1", "PersistentVolumeClaim", name, spec=STORAGE | spec)


def volume(**spec):
    spec |= {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/srv/files"}}
    metadata = {"name": "NAMESPACE", "labels": {"disk": "NAMESPACE"}}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": metadata,
        "spec": spec | {"storageClassName": "NAMESPACE"},
    }


def copied_class(provisioner):
    obj = manifest("storage.k8s.io/v1", "StorageClass", "NAMESPACE", provisioner=provisioner)
    return merge_patch.apply(obj, {"metadata": {"annotations": {"federation.hanse.io/copy-of": "standard"}}})


def quota(**hard):
    return manifest("v1", "ResourceQuota", "limits", spec={"hard": {key.replace("_", "."): hard[key] for key in hard}})


def limit_range(**limit):
    return manifest("v1", "LimitRange", "sizes", spec={"limits": [{"type": "Container", **limit}]})


def definition(version="v1", **properties):
    schema = {"type": "object", "properties": {"spec": {"type": "object", "properties": properties}}}
    versions = [{"name": version, "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}]
    spec = {"group": "NAMESPACE.test", "scope": "Namespaced", "names": {"kind": "Note", "plural": "notes"}}
    version, kind = "apiextensions.k8s.io/v1", "CustomResourceDefinition"
    return manifest(version, kind, "notes.NAMESPACE.test", spec={**spec, "versions": versions})


def matching(resource):
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": [resource]}
    return [rule], {"matchLabels": {"kubernetes.io/metadata.name": "NAMESPACE"}}


def policy(resource, expression, message):
    (rules, selector), version = matching(resource), "admissionregistration.k8s.io/v1"
    spec = {"matchConstraints": {"resourceRules": rules, "namespaceSelector": selector}}
    spec["validations"] = [{"expression": expression, "message": message}]
    binding = {"policyName": "NAMESPACE", "validationActions": ["Deny"]}
    return [
        manifest(version, "ValidatingAdmissionPolicy", "NAMESPACE", spec=spec),
        {**manifest(version, "ValidatingAdmissionPolicyBinding", "", spec=binding), "metadata": {"name": "NAMESPACE"}},
    ]


def webhook(resource, called):
    rules, selector = matching(resource)
    hook = {"name": "NAMESPACE.hooks.test", "rules": rules, "namespaceSelector": selector, "sideEffects": "None"}
    hook |= {"admissionReviewVersions": ["v1"], "clientConfig": {"service": {"name": called, "namespace": "NAMESPACE"}}}
    return manifest("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", "NAMESPACE", webhooks=[hook])


NOTE = manifest("NAMESPACE.test/v1", "Note", "settings", spec={"text": "a"})
SETTINGS = manifest("v1", "ConfigMap", "settings", data={"a": "b"})
ACCOUNT = manifest("v1", "ServiceAccount", "robot")
HIGH = manifest("scheduling.k8s.io/v1", "PriorityClass", "high", value=9)
RESTRICTED = {"name": "NAMESPACE", "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}
SHARED = {"metadata": {"annotations": {"federation.hanse.io/quota-scope": "Federation"}}}
SHARED_CLAIM = claim("files", storageClassName="NAMESPACE", accessModes=["ReadWriteMany"])
PAUSED = {"spec": {"paused": True}}
DISKS = copied_class("disks.test")
SELECTING = {"storageClassName": "NAMESPACE", "selector": {"matchLabels": {"disk": "NAMESPACE"}}}
CASES = {
    # What the cluster has, what it would get, and a part of each refusal.
    "nothing is in the way": ([], [workload(), workload("StatefulSet", "db"), cron_job(), service(), SETTINGS], []),
    "priority class": ([], [workload(priorityClassName="high")], ["Pods of Deployment web: pods", "no PriorityClass"]),
    "runtime class": ([], [cron_job(runtimeClassName="safe")], ['RuntimeClass "safe" not found']),
    "no Pod would be created": ([], [workload(replicas=0, priorityClassName="high")], []),
    "account": ([], [workload(serviceAccountName="robot")], ['serviceaccount "robot" not found']),
    "account and class come first": (
        policy("pods", "object.spec.serviceAccountName != 'default'", "use your own service account"),
        [ACCOUNT, HIGH, workload(serviceAccountName="robot", priorityClassName="high")],
        [],
    ),
    "unknown kind": ([], [NOTE], ["does not serve Note in"]),
    "definition comes first": ([], [definition(), NOTE], []),
    "older version": ([definition("v1beta1")], [NOTE], ["serves Note in", "/v1beta1, and not in"]),
    "other type": ([definition(text={"type": "integer"})], [NOTE], ["spec.text"]),
    "unknown field": ([definition(other={"type": "string"})], [NOTE], ["spec.text"]),
    "Pod Security": (
        [{"apiVersion": "v1", "kind": "Namespace", "metadata": RESTRICTED}],
        [ACCOUNT, workload("StatefulSet", serviceAccountName="robot")],
        ["violates PodSecurity"],
    ),
    "limit range": (
        [limit_range(max={"cpu": "1"})],
        [workload(container={"resources": {"limits": {"cpu": "2"}}})],
        ["maximum cpu usage per Container is 1"],
    ),
    "Pods fit only one by one, with their defaults": (
        [limit_range(defaultRequest={"cpu": "400m"}), quota(requests_cpu="1")],
        [workload(replicas=2), workload(name="api"), cron_job()],
        ["ResourceQuota limits", "1200m more requests.cpu"],
    ),
    "Pods and claims just fit": (
        [quota(pods="2", requests_storage="3Gi"), claim("data-db-0-standby")],
        [workload("StatefulSet", "db", 2), claim("data-db-0")],
        [],
    ),
    "no room beside the standby's claim": (
        [quota(requests_storage="1Gi"), claim("data-db-0-standby")],
        [claim("data-db-0")],
        ["1Gi more requests.storage, and 1Gi of 1Gi are used"],
    ),
    "the quota is used by the same Pods": ([quota(pods="2"), workload(replicas=2)], [workload(replicas=2)], []),
    "the share of a quota follows": ([merge_patch.apply(quota(pods="0"), SHARED)], [workload()], []),
    "policy": (
        policy("services", "false", "ask the network team"),
        [service()],
        ["Service web", "ask the network team"],
    ),
    "policy against bare Pods": (policy("pods", "has(object.metadata.ownerReferences)", "bare"), [workload()], []),
    "policy misses an earlier object": (
        policy("services", "false", 'configmap "settings" not found'),
        [SETTINGS, service()],
        [],
    ),
    "webhook is down": ([webhook("configmaps", "other")], [SETTINGS], ["failed calling webhook"]),
    "own webhook": ([webhook("configmaps", "web")], [SETTINGS, service(), workload()], []),
    "own webhook blocks its Pods": ([webhook("pods", "web")], [service(), workload()], ["failed calling webhook"]),
    "node port": (
        [service("other", {"nodePort": 30_007}, type="NodePort")],
        [service("web", {"nodePort": 30_007}, type="NodePort")],
        ["node port 30007 of Service web"],
    ),
    "node port outside the range": (
        [],
        [service("web", {"nodePort": 8443}, type="NodePort"), service("api", {"nodePort": 32_767}, type="NodePort")],
        ["has the node ports 30000 to 32767, and Service web needs 8443"],
    ),
    "equal unmanaged object": ([service(), SETTINGS], [service(), SETTINGS], []),
    "other unmanaged object": ([{**SETTINGS, "data": {"a": "c"}}], [SETTINGS], ["unmanaged ConfigMap settings"]),
    "immutable field": ([service(clusterIP="None")], [service(type="NodePort")], ["unmanaged Service web"]),
    "storage class": ([], [claim("files", storageClassName="fast")], ["lacks StorageClass fast"]),
    "copied class for one node": (
        [copied_class("rancher.io/local-path")],
        [SHARED_CLAIM, claim("own", storageClassName="NAMESPACE")],
        ["PersistentVolumeClaim files", "copy of standard, which has no ReadWriteMany"],
    ),
    "paused rollout": ([], [merge_patch.apply(workload(), PAUSED)], ["no Pods of Deployment web, which is paused"]),
    "claim selects no volume": ([DISKS], [claim("files", **SELECTING)], ["claim files has a selector that matches no"]),
    "volume is not reserved": (
        [DISKS, volume()],
        [claim("files", **SELECTING)],
        ["claim files would bind", "spec.claimRef"],
    ),
    "no volume without a class": (
        [DISKS],
        [claim("files", storageClassName="")],
        ["no volume for the data: claim files"],
    ),
    "volume is reserved": (
        [DISKS, volume(claimRef={"namespace": "NAMESPACE", "name": "files"})],
        [claim("files", **SELECTING)],
        [],
    ),
    "copied class that shares": ([copied_class("driver.longhorn.io")], [SHARED_CLAIM], []),
}


def within(namespace, objects):
    return yaml.safe_dump_all(objects).replace("NAMESPACE", namespace)


async def refusals(client, namespace, *objects):
    planned = [Planned(obj, obj["kind"] != CLAIMS.kind) for obj in yaml.safe_load_all(within(namespace, objects))]
    return await ask(client, namespace, planned)


@pytest_asyncio.fixture(loop_scope="module")
async def west(two_members):
    namespace = f"shop-{secrets.token_hex(3)}"
    await two_members.west.client.create(NAMESPACES, {"metadata": {"name": namespace}})
    await asyncio.sleep(1)
    return two_members.west.within(namespace)


@pytest_asyncio.fixture(loop_scope="module")
async def sites(two_members, tmp_path):
    async with running_sites(two_members, tmp_path) as running:
        yield running


@pytest.mark.parametrize("case", CASES)
async def test_cluster_judges_what_it_would_get(west, case):
    present, planned, expected = CASES[case]
    for obj in present:  # a quota charges an object only once its controller has seen the quota
        await apply(west.client, west.namespace, within(west.namespace, [obj]))
        await asyncio.sleep(1)

    found = await refusals(west.client, west.namespace, *planned)

    assert [refusal.is_certain for refusal in found] == [True] * bool(expected), found
    assert all(part in found[0].message for part in expected), found


@pytest.mark.parametrize(("pods", "prevents_start"), [("2", True), ("3", False)])
async def test_a_full_quota_prevents_the_start_only_without_room_for_the_essential_pods(west, pods, prevents_start):
    await apply(west.client, west.namespace, within(west.namespace, [quota(pods=pods)]))
    await asyncio.sleep(1)

    [refusal] = await refusals(west.client, west.namespace, workload("StatefulSet", "db", 2), workload(replicas=3))

    assert "needs 5 more pods" in refusal.message
    assert refusal.prevents_start == prevents_start


async def test_cluster_ip_of_another_service_is_found(west):
    await apply(west.client, west.namespace, within(west.namespace, [service("other")]))
    address = (await west.get(SERVICES, "other"))["spec"]["clusterIP"]

    assert address in (await refusals(west.client, west.namespace, service(clusterIP=address)))[0].message
    assert await refusals(west.client, west.namespace, service("other", clusterIP=address)) == []


async def test_missing_namespace_hides_no_missing_class_and_nothing_is_created(west):
    assert await refusals(west.client, "absent", ACCOUNT, workload(serviceAccountName="robot"), service()) == []
    [refusal] = await refusals(west.client, "absent", workload(priorityClassName="high"))

    assert (refusal.is_certain, refusal.missing.kind) == (True, "PriorityClass")
    assert "web" not in str(await west.client.list(SERVICES, namespace="default"))


async def test_missing_permission_is_a_refusal_unless_only_the_question_needs_it(west):
    rules = [{"apiGroups": ["*"], "resources": ["*"], "verbs": ["get", "list"]}]
    rules += [{"apiGroups": ["apps"], "resources": ["*"], "verbs": ["*"]}]
    rbac, subjects = (
        "rbac.authorization.k8s.io",
        [{"kind": "ServiceAccount", "name": "robot", "namespace": "NAMESPACE"}],
    )
    role = {"apiGroup": rbac, "kind": "Role", "name": "narrow"}
    objects = [ACCOUNT, manifest(f"{rbac}/v1", "Role", "narrow", rules=rules)]
    objects += [manifest(f"{rbac}/v1", "RoleBinding", "narrow", roleRef=role, subjects=subjects)]
    await apply(west.client, west.namespace, within(west.namespace, objects))
    token = await west.client.create(
        named("serviceaccounts"), {"spec": {}}, namespace=west.namespace, name="robot", subresource="token"
    )

    async with ApiClient(dataclasses.replace(west.client.config, token=token["status"]["token"])) as narrow:
        found = await refusals(narrow, west.namespace, workload(), SETTINGS)

    assert [(each.is_certain, "cannot" in each.message) for each in found] == [(False, True), (True, True)], found


async def test_pod_of_an_operator_is_judged_without_what_its_cluster_has_added(two_members, west):
    east, default = two_members.east.client, {"metadata": {"name": "usual"}, "value": 5, "globalDefault": True}
    await east.create(NAMESPACES, {"metadata": {"name": west.namespace}})
    await east.create(PRIORITY_CLASSES, default)
    await apply(east, west.namespace, within(west.namespace, [ACCOUNT]))
    spec = {"containers": [CONTAINER], "serviceAccountName": "robot"}
    pods = [
        await east.create(PODS, {"metadata": {"name": name, "namespace": west.namespace}, "spec": spec | fields})
        for name, fields in (("plain", {}), ("named", {"priorityClassName": "usual"}))
    ]

    [refusal] = await ask(west.client, west.namespace, list(map(operated_pod, pods)))
    await copy_prerequisites(east, west.client, ["priorityclass/usual"])

    assert refusal.message.startswith("refuses Pod named:")
    assert not (await west.get(PRIORITY_CLASSES, "usual")).get("globalDefault")
    await east.delete(PRIORITY_CLASSES, "usual")
    for wrong in ("secret/key", "priorityclass/usual", "crd/Nothing.example.test", "crd"):
        with pytest.raises(BackupError, match=r"is not priorityclass/NAME|the source has no"):
            await copy_prerequisites(east, west.client, [wrong])


async def test_priority_class_of_an_override_is_a_hold_and_blocks_a_move_until_it_is_copied(sites):
    east, west = sites.members.values()
    what = await install(sites, "with standby")

    async def refused():
        state = await read_data_state(sites.federation, Key(sites.namespace, "db"))
        return [hold for hold in state.holds if hold.reason == "StandbyCannotStart"]

    await asyncio.sleep(20)
    assert await refused() == []
    await east.create(PRIORITY_CLASSES, {"metadata": {"name": "important"}, "value": 1000})
    patch = {"op": "add", "path": "/spec/template/spec/priorityClassName", "value": "important"}
    rule = {"targetCluster": {"clusterNames": ["west"]}, "overriders": {"plaintext": [patch]}}
    spec = {"resourceSelectors": [{"apiVersion": SETS.api_version, "kind": SETS.kind}], "overrideRules": [rule]}
    override = manifest("federation.hanse.io/v1beta1", "OverridePolicy", "urgent", spec=spec)
    await apply(sites.federation, sites.namespace, yaml.safe_dump(override))
    await asyncio.sleep(20)

    [hold] = await refused()
    assert 'pods "db-0" is forbidden: no PriorityClass with name important was found' in hold.message
    assert hold.command == "federate migrate move priorityclass/important --copy --from east --to west"
    with pytest.raises(Refused, match=f"no PriorityClass with name important was found; run `{hold.command}`"):
        await sites.command("east", "west", writes=1, **what).move()

    await copy_prerequisites(east, west, hold.command.split()[3:4])
    await asyncio.sleep(20)
    assert await refused() == []
    await sites.command("east", "west", **what).move()
    await until(lambda: sites.writer == "west", "the database runs in west")


async def test_an_aggregated_api_gets_no_dry_run():
    """Some of these servers store the object."""
    definitions, note = yaml.safe_load_all(within("default", [definition(text={"type": "string"}), NOTE]))
    api = {"group": "default.test", "version": "v1", "service": {"namespace": "default", "name": "notes"}}
    api |= {"groupPriorityMinimum": 1000, "versionPriority": 15}
    async with FakeMember("west") as member, ApiClient(member.config) as client:
        member.put(DEFINITIONS, definitions)
        assert await ask(client, "default", [Planned(note)]) == []
        assert member.requests["create", "notes.default.test"] == 1

        service = manifest("apiregistration.k8s.io/v1", "APIService", "", spec=api)
        member.put(named("apiservices.apiregistration.k8s.io"), service | {"metadata": {"name": "v1.default.test"}})
        assert await ask(client, "default", [Planned(note)]) == []
        assert member.requests["create", "notes.default.test"] == 1
