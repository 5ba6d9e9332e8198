"""What a storage scenario observes. Its driver is named like its namespace, and its volumes begin with that name."""

import json
import re
from collections.abc import Iterable, Sequence
from typing import Any

from google.protobuf.json_format import MessageToDict

from cluster.kubelet.csi.node_objects import NODE_ID
from cluster.machinery.objects import Object
from tests.csi_driver import DirectoryDriver

_TOKENS = "csi.storage.k8s.io/serviceAccount.tokens"
_GO_FUNCTION = re.compile(
    r"kubernetes\.io/csi: \w+\.\w+ failed to [^:]+: |kubernetes\.io/csi: "
    r"|Expander\.NodeExpand failed to expand the volume (: )?"
)


def _metadata(obj: Object) -> Object:
    metadata = obj["metadata"]
    owners = [{**owner, "uid": None} for owner in metadata.get("ownerReferences") or ()]
    return {
        **{name: metadata.get(name) or None for name in ("annotations", "labels")},
        "finalizers": sorted(metadata.get("finalizers") or ()),
        "owners": owners,
        "deleted": "deletionTimestamp" in metadata,
    }


def object_state(obj: Object) -> Object:
    """Return a claim, a volume or an attachment without the fields that vary between runs."""
    spec, status = dict(obj["spec"]), dict(obj.get("status") or {})
    if "claimRef" in spec:
        spec["claimRef"] = {name: value for name, value in spec["claimRef"].items() if name != "resourceVersion"}
    status["conditions"] = {
        condition["type"]: [condition["status"], _GO_FUNCTION.sub("", condition.get("message", ""))]
        for condition in status.get("conditions") or ()
    }
    return {**_metadata(obj), "spec": spec, "status": status}


def pod_state(pod: Object) -> Object:
    status = pod["status"]
    return {"node": pod["spec"].get("nodeName"), "phase": status["phase"], "reason": status.get("reason")}


def node_state(node: Object, driver: str) -> Object:
    """Return what a Node says about a driver and its volumes, without the empty parts."""
    metadata, status, prefix = node["metadata"], node.get("status") or {}, f"kubernetes.io/csi/{driver}^"
    attached = [volume for volume in status.get("volumesAttached") or () if volume["name"].startswith(prefix)]
    state = {
        "nodeID": json.loads((metadata.get("annotations") or {}).get(NODE_ID, "{}")).get(driver),
        "labels": {key: value for key, value in (metadata.get("labels") or {}).items() if driver in key},
        "volumesInUse": sorted(name for name in status.get("volumesInUse") or () if name.startswith(prefix)),
        "volumesAttached": sorted(attached, key=lambda volume: volume["name"]),
    }
    return {name: value for name, value in state.items() if value}


def take_calls(driver: DirectoryDriver) -> dict[str, list[Object]]:
    """Return and forget the driver's calls, by volume. Repetitions are left out, because they depend on timing."""
    by_volume: dict[str, list[Object]] = {}
    for method, request in zip(driver.calls, driver.requests, strict=True):
        call = {"method": method, **MessageToDict(request)}
        for part in (call.get("volumeContext", {}), call.get("secrets", {})):
            if _TOKENS in part:
                part[_TOKENS] = {audience: sorted(token) for audience, token in json.loads(part[_TOKENS]).items()}
        calls = by_volume.setdefault(call.pop("volumeId"), [])
        if call not in calls:
            calls.append(call)
    driver.calls.clear()
    driver.requests.clear()
    return by_volume


def event_state(events: Iterable[Object]) -> Object:
    """Return the distinct messages by object, type and reason. Upstream's Go function names are listed separately."""
    messages: dict[str, set[str]] = {}
    functions: set[str] = set()
    for event in events:
        subject, message = event["involvedObject"], event.get("message", "")
        key = f"{subject['kind']}/{subject['name']} {event['type']} {event['reason']}"
        messages.setdefault(key, set()).add(_GO_FUNCTION.sub("", message))
        functions.update(match[0] for match in _GO_FUNCTION.finditer(message))
    state = {key: sorted(texts) for key, texts in messages.items()}
    return {**state, "goFunctions": sorted(functions)} if functions else state


def volume_usage(summary: Object, namespace: str) -> dict[str, Any]:
    """Return the volumes of a namespace in /stats/summary, by name."""
    pods: Sequence[Object] = [pod for pod in summary.get("pods") or () if pod["podRef"]["namespace"] == namespace]
    return {volume["name"]: {**volume, "time": None} for pod in pods for volume in pod.get("volume") or ()}
