"""
Databases on local volumes, with the controllers and the kubelets' instant copies that they need.

A database is a StatefulSet with one Pod, which appends a number to its volume with each request to the API.
"""

import json
import re
from collections.abc import AsyncIterable, AsyncIterator, Collection, Mapping
from typing import Any

from msgspec.structs import replace

from cluster.api.storage import replicas
from cluster.api.storage.annotations import PROVISIONED_BY, SELECTED_NODE
from cluster.api.storage.classes import LOCAL_PROVISIONER, LOCAL_SUBVOLUME
from cluster.api.storage.local_volumes import HOSTNAME, affinity_for, host_of_volume
from cluster.api.storage.replicas import Reason, Record
from cluster.clock import utc_now
from cluster.controller_manager.replicas.objects import next_condition
from cluster.data.replicas.decision import handed_over
from cluster.machinery.objects import Object, annotations_of, is_ready, name_of
from cluster.machinery.patches import merge_patch
from cluster.machinery.timestamps import format_time
from cluster.machinery.tolerations import OUT_OF_SERVICE
from cluster.maintenance.cordons import LEAVING
from tests.operators.simulated.world import NODES, Etcd, Host, Volume, World

NAMESPACE = "shop"
CLAIMS, PODS = (f"/api/v1/namespaces/{NAMESPACE}/{plural}" for plural in ("persistentvolumeclaims", "pods"))
SETS, VOLUMES = f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets", "/api/v1/persistentvolumes"
CLASSES = ("instant", "other", "replicated")
RECORDS = f"/api/v1/namespaces/{replicas.NAMESPACE}/configmaps/{replicas.NAME}"
_POLICIES = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies"
_TIME = "2027-01-01T00:00:00Z"
_CLAIM = {
    "accessModes": ["ReadWriteOnce"],
    "resources": {"requests": {"storage": "1Gi"}},
    "storageClassName": CLASSES[0],
}


def install(etcd: Etcd, name: str) -> None:
    etcd.put(f"/api/v1/namespaces/{NAMESPACE}", {"metadata": {"name": NAMESPACE}})
    for storage_class in CLASSES:
        parameters = {"backing": "btrfs", replicas.PARAMETER: str(storage_class == "replicated").lower()}
        settings = {"provisioner": LOCAL_PROVISIONER, "parameters": parameters}
        settings |= {"metadata": {"name": storage_class}, "volumeBindingMode": "WaitForFirstConsumer"}
        etcd.put(f"/apis/storage.k8s.io/v1/storageclasses/{storage_class}", settings)
    pod = {"containers": [{"name": "db"}]}
    spec = {"replicas": 1, "template": {"metadata": {"labels": {"app": name}}, "spec": pod}}
    spec["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": _CLAIM}]
    _create(etcd, SETS, name, spec=spec)


def claim_of(database: str) -> str:
    return f"data-{database}-0"


def objects(etcd: Etcd, collection: str) -> dict[str, Object]:
    return {name_of(obj): obj for path, obj in etcd.objects.items() if path.rpartition("/")[0] == collection}


def denying_policy(etcd: Etcd, claim: str, volume: str = "") -> str:
    """Return the policy of a move that rejects a new Pod with this claim, or the claim with this volume."""
    for name, policy in objects(etcd, _POLICIES).items():
        lists = [
            json.loads(text) for text in re.findall(r" in (\[.*?\])", policy["spec"]["validations"][-1]["expression"])
        ]
        if (
            f"{_POLICIES.removesuffix('ies')}ybindings/{name}" in etcd.objects
            and claim in lists[0]
            and volume not in lists[1]
        ):
            return name
    return ""


def _create(etcd: Etcd, collection: str, name: str, metadata: Mapping[str, Any] = {}, **fields: Any) -> Object:
    namespace = {} if collection == VOLUMES else {"namespace": NAMESPACE}
    identity = {"name": name, "uid": f"uid-{etcd.id}-{etcd.revision}", **namespace}
    identity["creationTimestamp"] = format_time(utc_now())
    return etcd.put(f"{collection}/{name}", {"metadata": {**identity, **metadata}, **fields})


def _change(etcd: Etcd, collection: str, obj: Object, patch: Object) -> None:
    if (changed := merge_patch.apply(obj, patch)) != obj:
        etcd.put(f"{collection}/{name_of(obj)}", changed)


def _host(world: World, etcd: Etcd, node: str) -> Host | None:
    """Return the host of a node that is Ready."""
    return world.named(node) if is_ready(etcd.objects.get(f"{NODES}/{node}", {})) else None


def reconcile(world: World, etcd: Etcd) -> None:
    if f"/api/v1/namespaces/{NAMESPACE}" not in etcd.objects:
        return
    for pod in objects(etcd, PODS).values():
        _run_pod(world, etcd, pod)
    for workload in objects(etcd, SETS).values():
        _create_pod(world, etcd, workload)
        ready = int(is_ready(etcd.objects.get(f"{PODS}/{name_of(workload)}-0", {})))
        _change(etcd, SETS, workload, {"status": {"readyReplicas": ready}})
    for claim in objects(etcd, CLAIMS).values():
        _bind(world, etcd, claim)
    for volume in objects(etcd, VOLUMES).values():
        _reclaim(world, etcd, volume)
    _replicate(world, etcd)


def settle(world: World, etcd: Etcd) -> None:
    """Let the controllers finish their work. Otherwise they advance only with each request to the API."""
    for _ in range(6):  # a new Pod and a new replica need a few passes
        reconcile(world, etcd)


def without_heartbeat(obj: Object) -> Object:
    """Leave out what the controller renews in a replicated claim only because time passes."""
    if replicas.survival_of(obj) is None:
        return obj
    conditions = [entry | {"lastProbeTime": None, "message": ""} for entry in obj["status"]["conditions"]]
    return merge_patch.apply(obj, {"metadata": {"resourceVersion": None}, "status": {"conditions": conditions}})


def _create_pod(world: World, etcd: Etcd, workload: Object) -> None:
    name, template = name_of(workload), workload["spec"]["template"]
    if denying_policy(etcd, claim := claim_of(name)):
        return
    if f"{CLAIMS}/{claim}" not in etcd.objects:
        _create(etcd, CLAIMS, claim, spec=_CLAIM)
        if claim in world.exposed:
            world.acknowledged.pop(claim, None)
    if f"{PODS}/{name}-0" not in etcd.objects:
        owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": name, "controller": True}
        metadata = {**template["metadata"], "ownerReferences": [{**owner, "uid": workload["metadata"]["uid"]}]}
        spec = {**template["spec"], "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]}
        _create(etcd, PODS, f"{name}-0", metadata, spec=spec, status={"phase": "Pending"})


def _run_pod(world: World, etcd: Etcd, pod: Object) -> None:
    node, claim_name = pod["spec"].get("nodeName"), pod["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"]
    host, is_deleted = node and _host(world, etcd, node), "deletionTimestamp" in pod["metadata"]
    if host and (volume := host.volumes.get(pod["status"]["volume"])):
        acknowledged = world.acknowledged.setdefault(claim_name, [])
        acknowledged.append(len(acknowledged))
        volume.numbers.append(acknowledged[-1])
    if (is_deleted and (host or not node)) or (node and f"{NODES}/{node}" not in etcd.objects):
        del etcd.objects[f"{PODS}/{name_of(pod)}"]
    elif node:
        _change(etcd, PODS, pod, {"status": {"conditions": [{"type": "Ready", "status": str(bool(host))}]}})
    elif claim := etcd.objects.get(f"{CLAIMS}/{claim_name}"):
        _schedule(etcd, pod, claim)


def _schedule(etcd: Etcd, pod: Object, claim: Object) -> None:
    nodes = {
        name: node
        for name, node in objects(etcd, NODES).items()
        if is_ready(node) and not node["spec"].get("unschedulable")
    }
    if claim.get("status", {}).get("phase") == "Bound":
        volume = claim["spec"]["volumeName"]
        if (node := host_of_volume(etcd.objects[f"{VOLUMES}/{volume}"])) in nodes:
            _change(etcd, PODS, pod, {"spec": {"nodeName": node}, "status": {"phase": "Running", "volume": volume}})
    elif "volumeName" not in claim["spec"] and SELECTED_NODE not in annotations_of(claim):
        free = sorted(nodes, key=lambda name: bool(nodes[name]["spec"].get("taints")))
        _change(etcd, CLAIMS, claim, {"metadata": {"annotations": {SELECTED_NODE: free[0]}}} if free else {})


def _bind(world: World, etcd: Etcd, claim: Object) -> None:
    name, node = claim["spec"].get("volumeName"), annotations_of(claim).get(SELECTED_NODE, "")
    if not name and (host := _host(world, etcd, node)):
        host.volumes[name := f"pvc-{claim['metadata']['uid']}"] = Volume()
        term = {"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [node]}]}
        spec = {
            "claimRef": {field: claim["metadata"][field] for field in ("namespace", "name", "uid")},
            "capacity": claim["spec"]["resources"]["requests"],
            "storageClassName": claim["spec"]["storageClassName"],
            "persistentVolumeReclaimPolicy": "Delete",
            "local": {"path": f"/var/lib/hanse/volumes/{name}/{LOCAL_SUBVOLUME}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
        }
        labels = {replicas.REPLICATED: "true"} if spec["storageClassName"] == "replicated" else {}
        _create(etcd, VOLUMES, name, {"annotations": {PROVISIONED_BY: LOCAL_PROVISIONER}, "labels": labels}, spec=spec)
    holder = etcd.objects.get(f"{VOLUMES}/{name}", {}).get("spec", {}).get("claimRef", {})
    if holder.get("uid") == claim["metadata"]["uid"]:
        _change(etcd, CLAIMS, claim, {"spec": {"volumeName": name}, "status": {"phase": "Bound"}})
    elif claim.get("status", {}).get("phase") == "Bound":
        _change(etcd, CLAIMS, claim, {"status": {"phase": "Lost"}})


def _reclaim(world: World, etcd: Etcd, volume: Object) -> None:
    holder, node = volume["spec"]["claimRef"], host_of_volume(volume)
    is_bound = etcd.objects.get(f"{CLAIMS}/{holder['name']}", {}).get("metadata", {}).get("uid") == holder["uid"]
    if is_bound or volume["spec"]["persistentVolumeReclaimPolicy"] != "Delete":
        return
    if host := _host(world, etcd, node):
        host.volumes.pop(name_of(volume), None)
    if host or f"{NODES}/{node}" not in etcd.objects:
        del etcd.objects[f"{VOLUMES}/{name_of(volume)}"]


def _replicate(world: World, etcd: Etcd) -> None:
    """A copy takes one pass, and only a node that is out of service is given up."""
    before, records = replicas.records_in(etcd.objects.get(RECORDS)), {}
    for name, volume in objects(etcd, VOLUMES).items():
        claim = etcd.objects.get(f"{CLAIMS}/{volume['spec']['claimRef']['name']}")
        if replicas.is_replicated(volume) and claim and claim["spec"].get("volumeName") == name:
            record = before.get(name) or Record(node=host_of_volume(volume))
            given_up = annotations_of(claim).get(replicas.GIVE_UP_NODE, "")
            records[name], reason = _next_record(world, etcd, name, record, given_up)
            for pod in objects(etcd, PODS).values() if reason is Reason.PROMOTING else ():
                if pod["status"].get("volume") == name:
                    del etcd.objects[f"{PODS}/{name_of(pod)}"]
            _change(etcd, VOLUMES, volume, {"spec": {"nodeAffinity": affinity_for(records[name].node)}})
            complete_until = utc_now() if records[name].replica else None
            if entry := next_condition(claim, reason, "", complete_until, utc_now()):
                _change(etcd, CLAIMS, claim, {"status": {"conditions": [{**entry, "reason": reason.value}]}})
    if records != before:
        data = {name: record.encode() for name, record in records.items()}
        etcd.put(RECORDS, {"metadata": {"name": replicas.NAME, "namespace": replicas.NAMESPACE}, "data": data})


def _next_record(world: World, etcd: Etcd, name: str, record: Record, given_up: str) -> tuple[Record, Reason]:
    nodes = objects(etcd, NODES)
    up = {node: world.named(node) for node in nodes if is_ready(nodes[node])}
    usable = [node for node in up if not nodes[node]["spec"].get("unschedulable")]
    if record.replica not in nodes:
        record = replace(record, replica="", others=tuple(node for node in record.others if node in nodes))
    if record.node not in up or name not in up[record.node].volumes:
        return _without_files(name, record, nodes, up, is_given_up=given_up == record.node)
    for node in up.keys() & set(record.others):
        up[node].replicas[name] = tuple(up[record.node].volumes[name].numbers)
    is_used = any(pod["status"].get("volume") == name for pod in objects(etcd, PODS).values())
    if record.replica in usable:
        if record.node in usable or is_used:
            return replace(record, others=(record.replica,)), Reason.REPLICATED
        up[record.replica].volumes[name] = up[record.node].volumes.pop(name)
        return handed_over(record, record.replica), Reason.SWITCHING
    if target := next((node for node in record.others if node in usable), ""):
        return replace(record, replica=target), Reason.REPLICATED
    may_return = record.replica and record.node in usable and LEAVING not in annotations_of(nodes[record.replica])
    free = sorted(
        (node for node in usable if node != record.node), key=lambda node: bool(nodes[node]["spec"].get("taints"))
    )
    targets = [] if may_return else free[:1]
    reason = Reason.REPLICA_UNAVAILABLE if record.replica else Reason.FIRST_COPY if targets else Reason.NO_OTHER_NODE
    return replace(record, others=(*record.others, *targets)), reason


def _without_files(
    name: str, record: Record, nodes: Mapping[str, Object], up: Mapping[str, Host], *, is_given_up: bool
) -> tuple[Record, Reason]:
    """After a restore of etcd, another node may have the files."""
    if record.node in up and (found := [node for node in up if name in up[node].volumes]):
        return replace(handed_over(record, found[0]), replica=""), Reason.SWITCHING
    copies = {node: host.replicas[name] for node, host in up.items() if name in host.replicas}
    if record.node in copies and len(copies[newest := max(copies, key=copies.get)]) > len(copies[record.node]):
        return replace(handed_over(record, newest), replica=""), Reason.SWITCHING
    if record.node in copies and is_given_up:
        up[record.node].volumes[name] = Volume(list(up[record.node].replicas.pop(name)))
        return replace(record, replica=""), Reason.PROMOTING
    replica = up.get(record.replica)
    if (
        replica
        and name in replica.replicas
        and (is_given_up or record.node not in nodes or _is_off(nodes[record.node]))
    ):
        replica.volumes.setdefault(name, Volume(list(replica.replicas[name])))
        return Record(node=record.replica), Reason.PROMOTING
    return record, Reason.WAITING_FOR_NODE


def exposed_claims(etcd: Etcd, host: str) -> set[str]:
    """Return the claims whose volume is on the host, and has no replica on a node that stays."""
    staying = {name for name, node in objects(etcd, NODES).items() if LEAVING not in annotations_of(node)}
    records = replicas.records_in(etcd.objects.get(RECORDS))
    return {
        volume["spec"]["claimRef"]["name"]
        for name, volume in objects(etcd, VOLUMES).items()
        if host_of_volume(volume) == host and not (name in records and records[name].replica in staying)
    }


def claims_without_files(world: World, etcd: Etcd) -> set[str]:
    """Return the claims whose volume is on no host's disk, not even as a replica."""
    on_disk = {name for host in world.hosts.values() for name in (*host.volumes, *host.replicas)}
    return {each["spec"]["claimRef"]["name"] for name, each in objects(etcd, VOLUMES).items() if name not in on_disk}


def copied_volumes(etcd: Etcd) -> set[str]:
    """Return the volumes to which unfinished moves are copying."""
    return {name for name, volume in objects(etcd, VOLUMES).items() if "-move-" in volume["spec"]["claimRef"]["name"]}


def _delete_forgotten_copies(world: World, known: Collection[str]) -> None:
    """The operator deletes what a kubelet reports as an unknown volume. The source's instant copy would give way."""
    volumes = [volume for host in world.hosts.values() for volume in host.volumes.values()]
    for host in world.hosts.values():
        for name in world.forgotten.intersection(host.volumes).difference(known):
            for copy in list(host.volumes.pop(name).copies):
                for volume in volumes:
                    volume.copies.pop(copy, None)
    world.forgotten.clear()


def _delete_kept_claims_of_lost_hosts(world: World, etcd: Etcd) -> None:
    """A move that has lost its new volume keeps the old one in any case, and tells the operator to delete it."""
    hosts = {host.name for host in world.hosts.values()}
    for name, volume in objects(etcd, VOLUMES).items():
        if "-before-" in (claim := volume["spec"]["claimRef"]["name"]) and host_of_volume(volume) not in hosts:
            del etcd.objects[f"{CLAIMS}/{claim}"], etcd.objects[f"{VOLUMES}/{name}"]


def _is_off(node: Object) -> bool:
    return any(taint["key"] == OUT_OF_SERVICE for taint in node["spec"].get("taints") or ())


def serve_copies(world: World, host: Host, method: str, parts: list[str], query: Mapping[str, str], body: Any) -> Any:
    """Respond as a kubelet does below /hanse/. Raises KeyError for a missing volume or copy."""
    match method, parts:
        case "PUT", ["copies", name]:
            for volume in (host.volumes[each] for each in query["volumes"].split(",")):
                volume.copies.setdefault(name, tuple(volume.numbers))
            return {"time": _TIME}
        case "GET", ["volumes", volume, "copies"]:
            return {"copies": [{"name": name, "id": name, "time": _TIME} for name in host.volumes[volume].copies]}
        case "DELETE", ["volumes", volume, "copies", name]:
            host.volumes[volume].copies.pop(name, None)
        case "PUT", ["volumes", volume, "copies", name, "activate"]:
            host.volumes[volume].numbers = list(host.volumes[volume].copies[name])
        case "GET", ["volumes", volume, "copies", name, "send"]:
            return host.volumes[volume].copies[name]
        case "PUT", ["volumes", volume, "copies", name, "receive"]:
            host.volumes[volume].copies[name] = tuple(body)
        case _:
            raise world.unknown(f"{method} /hanse/{'/'.join(parts)} of a kubelet")
    return {}


async def download(client: Any, path: str, *_: object, **__: object) -> AsyncIterator[bytes]:
    """The model has no WebSockets, and always sends all numbers."""
    yield await client.request("GET", path)


async def upload(client: Any, path: str, base: str, key: bytes, chunks: AsyncIterable[bytes], **_: object) -> None:
    await client.request("PUT", path, body=b"".join([chunk async for chunk in chunks]))


def faults(world: World, etcd: Etcd) -> list[str]:
    """Return the lost writes and the forgotten volumes of a healthy cluster."""
    settle(world, etcd)
    world.exposed.clear()
    _delete_kept_claims_of_lost_hosts(world, etcd)
    claims, volumes = objects(etcd, CLAIMS), objects(etcd, VOLUMES)
    _delete_forgotten_copies(world, volumes)
    on_disk = {(host.name, name): volume for host in world.hosts.values() for name, volume in host.volumes.items()}
    by_name = {name: volume for (_, name), volume in on_disk.items()}
    stored = {name: by_name.get(claim["spec"].get("volumeName"), Volume()).numbers for name, claim in claims.items()}
    found = [
        f"claim {name} lacks acknowledged writes"
        for name, numbers in world.acknowledged.items()
        if stored.get(name) != numbers
    ]
    known = {(host_of_volume(volume), name) for name, volume in volumes.items()}
    found += [f"volume {name} is either on {host} or in the API" for host, name in known ^ on_disk.keys()]
    used = {claim["spec"].get("volumeName") for claim in claims.values()}
    found += [f"volume {name} has no claim" for name in volumes.keys() - used]
    found += [f"claim {name} is left from a move" for name in claims if "-move-" in name and "-before-" not in name]
    if not any("-before-" in name for name in claims):  # a move that gives up cannot clean a node that is down
        found += [f"volume {name} has instant copies" for name, volume in by_name.items() if volume.copies]
    pods = objects(etcd, PODS)
    return found + [
        f"database {name} is down" for name in objects(etcd, SETS) if not is_ready(pods.get(f"{name}-0", {}))
    ]
