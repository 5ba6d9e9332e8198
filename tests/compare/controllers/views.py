"""Describe the objects and Events of a history without what differs between runs: names, hashes, UIDs and times."""

import collections
import datetime
import json
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from cluster.client.events import AGGREGATE_AFTER, BURST
from cluster.controller_manager.jobs.cron_job import SCHEDULED_AT
from cluster.controller_manager.workloads.daemon_rollout import node_of
from cluster.machinery.objects import Object

RESYNC_LABEL = "resync"
_WORD = re.compile(r"[a-z0-9][a-z0-9-]*")
_GENERATED = re.compile(r"-[bcdfghjklmnpqrstvwxz2456789]{5}\b")
_VARIABLE = (
    (re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"), "<uid>"),
    (re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+(Z|[+-]\d\d:\d\d)"), "<time>"),
    (re.compile(r"(used: \w+)=\d+"), r"\1=*"),
    (re.compile(r'"resourceVersion": "\d+"'), '"resourceVersion": "*"'),
    (_GENERATED, "-*"),
    # Whether a rollout counts as progressing depends on whether its controller saw the new ReplicaSet without Pods.
    (re.compile(r"NewReplicaSetCreated|FoundNewReplicaSet"), "ReplicaSetUpdated"),
    (re.compile(r'(?:Created|Found) new replica set (\\"\S+?\\")'), r"ReplicaSet \1 is progressing."),
)
_SCALED = re.compile(r"(.* Scaled (?:up|down) replica set \S+) from (\d+) to (\d+)")
_COMBINED = "(combined from similar events): "
_RACE = re.compile(r'has been modified|already exists|cache is out of date|" not found|due to a terminating pod')
"""Matches Events that report a write from a stale cache, or a retry between two writes of a step."""
_TRIGGER_TIME = "endpoints.kubernetes.io/last-change-trigger-time"


class Names:
    """Stable names: a Pod is numbered in the order of appearance, and a template hash becomes its image's tag."""

    def __init__(self) -> None:
        self.pod_numbers: dict[str, int] = {}
        """By UID."""
        self._words: dict[str, str] = {}
        self._hashes: dict[str, str] = {}
        self._descriptions: dict[tuple[str, str], str] = {}

    def learn(self, objects: Sequence[Object]) -> list[Object]:
        """Name new objects, and return the new Pods in the order of their numbers."""
        for obj in objects:
            metadata = obj["metadata"]
            if obj["kind"] in ("ReplicaSet", "ControllerRevision") and metadata.get("ownerReferences"):
                image = obj.get("data", obj)["spec"]["template"]["spec"]["containers"][0]["image"]
                tag = image.partition(":")[2]
                collisions = sum(name.rstrip("x") == tag for name in self._hashes.values())
                self._hashes.setdefault(metadata["name"].rpartition("-")[2], tag + "x" * collisions)
            elif obj["kind"] == "Job" and (scheduled := (metadata.get("annotations") or {}).get(SCHEDULED_AT)):
                due = datetime.datetime.fromisoformat(scheduled)
                self._hashes[str(int(due.timestamp()) // 60)] = f"{due:%m%d.%H%M%z}"
        pods = [obj for obj in objects if obj["kind"] == "Pod" and obj["metadata"]["uid"] not in self.pod_numbers]
        pods.sort(key=lambda pod: (_GENERATED.sub("", self.text(pod["metadata"]["name"])), node_of(pod)))
        for pod in pods:
            number = self.pod_numbers[pod["metadata"]["uid"]] = len(self.pod_numbers) + 1
            if _GENERATED.search(name := pod["metadata"]["name"]):
                self._words[name] = f"{name[:-5]}#{number}"
        return pods

    def describe(self, obj: Object) -> Object:
        """Return a copy of the object with stable names."""
        version = obj["metadata"]["uid"], obj["metadata"]["resourceVersion"]
        if version not in self._descriptions:
            self._descriptions[version] = self.text(json.dumps(_without_bookkeeping(obj)))
        return json.loads(self._descriptions[version])

    def text(self, text: str) -> str:
        text = _WORD.sub(lambda word: self._words.get(word[0], word[0]), text)
        for digest, name in self._hashes.items():
            text = re.sub(rf"\b{digest}\b", name, text)
        for pattern, replacement in _VARIABLE:
            text = pattern.sub(replacement, text)
        return text


def objects_view(objects: Iterable[Object], names: Names, *, pod_status: bool) -> Object:
    """Return the objects by kind and name. EndpointSlices that differ only in their endpoints are merged."""
    views: Object = {}
    for obj in objects:
        view = names.describe(obj)
        name = view["metadata"].pop("name")
        if obj["kind"] == "Pod" and not pod_status:
            del view["status"]
        elif obj["kind"] == "ConfigMap" and "deletionTimestamp" in view["metadata"]:
            view["metadata"].pop("ownerReferences", None)  # which are left depends on the order of deletions
        elif obj["kind"] == "Endpoints":
            view["subsets"] = _unordered(view.get("subsets") or [])
        elif obj["kind"] == "EndpointSlice":
            view["metadata"].pop("generateName", None)  # an update by upstream's mirroring controller loses it
            view["ports"] = _unordered(view.get("ports") or [])
            name += f" {view['addressType']} {[port.get('port') for port in view['ports']]}"
            others = views.get(f"EndpointSlice/{name}", {}).get("endpoints", {})
            view["endpoints"] = others | {entry["addresses"][0]: entry for entry in view.get("endpoints") or ()}
        views[f"{obj['kind']}/{name}"] = view
    return _without_deleted_history(views)


def _without_deleted_history(views: Object) -> Object:
    """While a StatefulSet is deleted, its controller creates revisions as the garbage collector deletes them."""
    for name, view in views.items():
        if name.startswith("StatefulSet/") and "deletionTimestamp" in view["metadata"]:
            view["status"] = {key: value for key, value in view["status"].items() if not key.startswith("current")}
            return {name: view for name, view in views.items() if not name.startswith("ControllerRevision/")}
    return views


def without_placement(views: Object) -> Object:
    """Count Pods instead of listing them, for a rollout that visits the Nodes in random order."""
    counts = collections.Counter(
        f"{view['spec']['containers'][0]['image']}{' terminating' * ('deletionTimestamp' in view['metadata'])}"
        for name, view in views.items()
        if name.startswith("Pod/")
    )
    return {name: view for name, view in views.items() if not name.startswith("Pod/")} | {"Pods": dict(counts)}


def _without_bookkeeping(obj: Object) -> Object:
    view = json.loads(json.dumps(obj))
    del view["apiVersion"], view["kind"]
    metadata, status = view["metadata"], view.get("status") or {}
    for field in ("namespace", "uid", "resourceVersion", "creationTimestamp", "managedFields"):
        metadata.pop(field, None)
    for field, key in (("labels", RESYNC_LABEL), ("annotations", _TRIGGER_TIME)):
        metadata[field] = {name: value for name, value in (metadata.get(field) or {}).items() if name != key}
    generation = metadata.pop("generation", None)  # the number of writes depends on timing
    for part in (status, *(status.get("conditions") or ())):
        if "observedGeneration" in part:
            part["observedGeneration"] = "current" if part["observedGeneration"] == generation else "older"
    if "conditions" in status:
        status["conditions"] = {entry.pop("type"): entry for entry in status["conditions"]}
    return view


def _unordered(value: Any) -> Any:
    if isinstance(value, list):
        return sorted(map(_unordered, value), key=lambda item: json.dumps(item, sort_keys=True))
    return {key: _unordered(inner) for key, inner in value.items()} if isinstance(value, dict) else value


class EventLog:
    """Reports each Event once, when it first appears. How often it repeats depends on timing."""

    def __init__(self, names: Names, *, name_pods: bool) -> None:
        self._names, self._name_pods = names, name_pods
        self._seen: set[str] = set()

    def news(self, events: Sequence[Object]) -> Mapping[str, Any]:
        lines = {self._line(event) for event in _reliable(events)} - self._seen
        if not self._name_pods:
            lines = {line for line in lines if "#" not in line}
        self._seen |= lines
        news: Object = {}
        for line in sorted(lines):
            if scaled := _SCALED.fullmatch(line):  # a rollout may reach the same size in more or fewer steps
                sizes = [int(scaled[2]), int(scaled[3]), *news.get(scaled[1], ())]
                news[scaled[1]] = [min(sizes), max(sizes)]
            elif not self._is_incidental(line):
                news[line] = True
        return news

    def _is_incidental(self, line: str) -> bool:
        """Return whether the Event is about a Pod that did not outlast the step, or results from a stale cache."""
        deletion = line.replace("MissingJob: Active job went missing:", "SuccessfulDelete: Deleted job")
        return (" Normal " in line and line.endswith("-*")) or (deletion != line and deletion in self._seen)

    def _line(self, event: Object) -> str:
        about, message = event["involvedObject"], event["message"].removeprefix(_COMBINED)
        source = event.get("reportingComponent") or event["source"]["component"]
        if source == "statefulset-controller":  # 1.34 starts these messages in lower case
            message = message[0].upper() + message[1:]
        kind = f"{event['type']} {event['reason']}{' ' + event['action'] if event.get('action') else ''}"
        return self._names.text(f"{about['kind']}/{about['name']} {source} {kind}: {message}")


def _reliable(events: Sequence[Object]) -> Iterable[Object]:
    """Omit the Normal Events of an object once its recorder combines or drops some, which it does in random order."""
    sent: collections.Counter[str] = collections.Counter()
    messages: collections.Counter[tuple[str, str]] = collections.Counter()
    for event in events:
        if event["type"] == "Normal":
            sent[event["involvedObject"].get("uid")] += event.get("count") or 1
            messages[event["involvedObject"].get("uid"), event["reason"]] += 1
    for event in events:
        uid = event["involvedObject"].get("uid")
        lossy = sent[uid] >= BURST or messages[uid, event["reason"]] >= AGGREGATE_AFTER
        if not (lossy and event["type"] == "Normal") and not _RACE.search(event["message"]):
            yield event


def changes(before: Object, after: Object) -> Object:
    """Return the JSON merge patch between two views, so that a difference is reported only where it arises."""
    changed: Object = dict.fromkeys(before.keys() - after.keys())
    for key, value in after.items():
        if isinstance(value, dict) and isinstance(before.get(key), dict):
            if inner := changes(before[key], value):
                changed[key] = inner
        elif key not in before or before[key] != value:
            changed[key] = value
    return changed
