"""
Delete Pods from Nodes with NoExecute taints, immediately or when their tolerationSeconds expire.

`seconds_left` is pure. Source: kube-controller-manager, pkg/controller/tainteviction.
"""

import datetime
from collections.abc import Sequence

from cluster.api import resources
from cluster.client.controller import Controller, Requeue
from cluster.clock import utc_now
from cluster.controller_manager.context import Context
from cluster.controller_manager.pod_disruption import delete_as_disrupted
from cluster.controller_manager.pods import LONGEST_SECONDS, condition
from cluster.machinery.objects import Key, Object
from cluster.machinery.timestamps import parse_time
from cluster.machinery.tolerations import tolerates


def no_execute(node: Object) -> list[Object]:
    return [t for t in (node.get("spec") or {}).get("taints") or () if t.get("effect") == "NoExecute"]


def seconds_left(
    pod: Object, taints: Sequence[Object], since: datetime.datetime, now: datetime.datetime
) -> float | None:
    """
    Return the seconds until the Pod is evicted, or None for never. Each taint uses its first matching toleration.

    Args:
        since: When the Pod and the taints first coincided. tolerationSeconds count from this time.
    """
    tolerations = pod["spec"].get("tolerations") or ()
    limits: list[float] = []
    for taint in taints:
        first = next((t for t in tolerations if tolerates(t, taint)), None)
        if first is None:
            return 0.0
        if first.get("tolerationSeconds") is not None:
            limits.append(float(first["tolerationSeconds"]))
    return max(min(limits) - (now - since).total_seconds(), 0.0) if limits else None


def toleration_start(pod: Object, taints: Sequence[Object], now: datetime.datetime) -> datetime.datetime:
    """Return the latest of the Pod's binding time and the taints' times. Unknown times count as now."""
    bound = condition(pod, "PodScheduled") or {}
    times = [bound.get("lastTransitionTime"), *(taint.get("timeAdded") for taint in taints)]
    return min(max(parse_time(time) if time else now for time in times), now)


class TaintEvictionController:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._events = context.events("taint-eviction-controller")
        self._nodes = context.informers.of(resources.NODES)
        self._pods = context.informers.of(resources.PODS)
        self._pods.add_index("by-node", lambda pod: [pod["spec"].get("nodeName") or ""])
        self._since: dict[str, datetime.datetime] = {}
        """When the toleration period of each Pod started, by UID."""
        self._until: dict[str, datetime.datetime] = {}
        """Each Pod's eviction time. As upstream, extending a toleration does not postpone it."""
        self.controller = Controller("taint-eviction", self.reconcile, workers=8)
        self._pods.add_handler(self._pod_changed, lambda _, new: self._pod_changed(new), self._pod_deleted)
        self._nodes.add_handler(self._node_tainted, self._node_updated)

    async def run(self) -> None:
        await self.controller.run()

    def _pod_changed(self, pod: Object) -> None:
        node = self._nodes.get(Key("", pod["spec"].get("nodeName") or ""))
        if pod["metadata"]["uid"] in self._since or (node is not None and no_execute(node)):
            self.controller.enqueue(pod)

    def _pod_deleted(self, pod: Object) -> None:
        self._forget(pod["metadata"]["uid"])

    def _forget(self, uid: str) -> bool:
        self._until.pop(uid, None)
        return self._since.pop(uid, None) is not None

    def _node_tainted(self, node: Object) -> None:
        if no_execute(node):
            self._enqueue_pods(node)

    def _node_updated(self, old: Object, new: Object) -> None:
        if no_execute(old) != no_execute(new):
            self._enqueue_pods(new)

    def _enqueue_pods(self, node: Object) -> None:
        for pod in self._pods.by_index("by-node", node["metadata"]["name"]):
            self.controller.enqueue(pod)

    async def reconcile(self, key: Key) -> Requeue | None:
        pod = self._pods.get(key)
        if pod is None or pod["metadata"].get("deletionTimestamp"):
            return None
        node = self._nodes.get(Key("", pod["spec"].get("nodeName") or ""))
        taints, now = no_execute(node) if node is not None else [], utc_now()
        uid = pod["metadata"]["uid"]
        since = self._since.get(uid) or toleration_start(pod, taints, now)
        left = seconds_left(pod, taints, since, now)
        if left is None:
            if self._forget(uid):
                self._events.record(pod, "Normal", "TaintManagerEviction", f"Cancelling deletion of Pod {key}")
            return None
        until = now + datetime.timedelta(seconds=min(left, LONGEST_SECONDS))
        until = min(until, self._until.get(uid, until))
        if until > now:
            self._since[uid], self._until[uid] = since, until
            return Requeue((until - now).total_seconds())
        self._events.record(pod, "Normal", "TaintManagerEviction", f"Marking for deletion Pod {key}")
        message = "Taint manager: deleting due to NoExecute taint"
        await delete_as_disrupted(self._client, pod, "DeletionByTaintManager", message)
        return None
