"""
The attach/detach controller: creates VolumeAttachments for CSI volumes and deletes them when it is safe.

The driver's external-attacher acts on the VolumeAttachments. A Node's `volumesAttached` lists what its kubelet may
mount, and `volumesInUse` what it may have mounted. To detach, the controller removes the volume from the first list and
only then reads the second, because a kubelet reports a volume as in use before it mounts it.
Source: kube-controller-manager, pkg/controller/volume/attachdetach; pkg/volume/csi/csi_attacher.go.
"""

import asyncio
import logging
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from cluster.api import resources
from cluster.api.storage.attachments import attachment_name, name_on_node
from cluster.client.controller import Controller, Requeue
from cluster.clock import utc_now
from cluster.controller_manager.context import Context
from cluster.controller_manager.volumes import metrics
from cluster.controller_manager.volumes.attachable import BY_VOLUME, AttachableVolumes, source_of, volume_of
from cluster.controller_manager.volumes.protection import CLAIMS, VOLUMES
from cluster.machinery.objects import Key, Object, is_ready, key_of
from cluster.machinery.status_errors import AlreadyExists, Conflict, NotFound
from cluster.machinery.timestamps import parse_time
from cluster.machinery.tolerations import OUT_OF_SERVICE

log = logging.getLogger(__name__)

ATTACHMENTS = resources.named("volumeattachments.storage.k8s.io")
DRIVERS = resources.named("csidrivers.storage.k8s.io")
ATTACH_TIMEOUT = 120.0
"""Seconds after which a pending attachment is reported to its Pods as timed out."""
FORCE_DETACH_TIMEOUT = 360.0
"""Seconds after which a volume is force detached from an unresponsive Node."""


def allows_many_nodes(volume: Object) -> bool:
    modes = volume["spec"].get("accessModes") or ()
    return not modes or any(mode in ("ReadWriteMany", "ReadOnlyMany") for mode in modes)


def is_out_of_service(node: Object) -> bool:
    """Return whether an administrator tainted the Node as out of service."""
    return any(taint["key"] == OUT_OF_SERVICE for taint in (node.get("spec") or {}).get("taints") or ())


def multi_attach_message(
    volume_name: str, pod: Object, others: Sequence[Object], silent_nodes: Iterable[str] = ()
) -> str:
    """
    Return upstream's Multi-Attach error message for a Pod, with a suggested fix.

    Args:
        others: Pods that use the volume on other Nodes.
        silent_nodes: the unresponsive Nodes to which the volume is attached.
    """
    near = [other["metadata"]["name"] for other in others if key_of(other).namespace == key_of(pod).namespace]
    far = len(others) - len(near)
    if not others:
        text = "Volume is already exclusively attached to one node and can't be attached to another"
    elif not near:
        text = f"Volume is already used by {far} pod(s) in different namespaces"
    else:
        text = f"Volume is already used by pod(s) {', '.join(near)}"
        text += f" and {far} pod(s) in different namespaces" if far else ""
    for name in silent_nodes:
        text += (
            f". Node {name} is not responding: if it is shut down, "
            f"`kubectl taint node {name} {OUT_OF_SERVICE}=nodeshutdown:NoExecute` frees the volume"
        )
    return f'Multi-Attach error for volume "{volume_name}" {text}'


class AttachDetachController:
    def __init__(self, context: Context) -> None:
        self._client, self._events = context.client, context.events("attachdetach-controller")
        of = context.informers.of
        self._nodes, self._attachments, self._drivers = of(resources.NODES), of(ATTACHMENTS), of(DRIVERS)
        pods, claims, volumes = of(resources.PODS), of(CLAIMS), of(VOLUMES)
        self._volumes = AttachableVolumes(pods, claims, volumes, self._attachments)
        self._attachments.add_index("on-node", lambda a: [a["spec"]["nodeName"]])
        self._by_volume = Controller("attachdetach", self.reconcile)
        self._by_node = Controller("attachdetach-node-status", self._update_node_status)
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._written_status: dict[str, list[str]] = {}
        """The `volumesAttached` last written to each Node."""
        self._unwanted_since: dict[str, float] = {}
        """When each attachment became unused, by attachment name."""
        self._detaching: set[str] = set()
        """Attachments that are being detached and must not be listed in `volumesAttached`."""
        self._reported_multi_attach: set[tuple[str, str]] = set()
        """The (volume, Node) pairs for which a Multi-Attach error was reported."""
        pods.add_handler(self._pod_set, lambda _, new: self._pod_set(new), self._pod_set)
        claims.add_handler(self._claim_set, lambda _, new: self._claim_set(new), None)
        volumes.add_handler(self._by_volume.enqueue, lambda _, new: self._by_volume.enqueue(new), None)
        self._drivers.add_handler(self._driver_set, lambda _, new: self._driver_set(new), self._driver_set)
        self._attachments.add_handler(self._attachment_set, self._attachment_updated, self._attachment_deleted)
        self._nodes.add_handler(self._node_set, self._node_updated, self._node_set)
        self._attaches, self._detaches = metrics.Operations("volume_attach"), metrics.Operations("volume_detach")
        metrics.IN_USE.rows, metrics.ATTACHMENTS.rows = self._desired, self._desired_and_actual

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._by_volume.run())
            tasks.create_task(self._by_node.run())

    # --- metrics ---

    def _desired(self) -> Iterator[tuple[str, str]]:
        """Yield the Node and plugin of each attachment that Pods need."""
        for name in self._volumes.in_use():
            if (volume := self._volumes.find(name)) is not None and self._requires_attach(volume):
                yield from ((node, metrics.plugin_of(volume)) for node in self._volumes.users(name))

    def _desired_and_actual(self) -> Iterator[tuple[str, str]]:
        yield from ((plugin, "desired_state_of_world") for _, plugin in self._desired())
        for attachment in self._attachments.list():
            if (attachment.get("status") or {}).get("attached"):
                yield f"kubernetes.io/csi:{attachment['spec']['attacher']}", "actual_state_of_world"

    # --- event handlers ---

    def _pod_set(self, pod: Object) -> None:
        if pod["spec"].get("nodeName"):
            for name in self._volumes.of_pod(pod):
                self._by_volume.queue.add(Key("", name))

    def _claim_set(self, claim: Object) -> None:
        if claim["spec"].get("volumeName"):
            self._by_volume.queue.add(Key("", claim["spec"]["volumeName"]))

    def _driver_set(self, driver: Object) -> None:
        for name in self._volumes.of_driver(driver["metadata"]["name"]):
            self._by_volume.queue.add(Key("", name))

    def _attachment_set(self, attachment: Object) -> None:
        self._by_volume.queue.add(Key("", volume_of(attachment)))
        self._by_node.queue.add(Key("", attachment["spec"]["nodeName"]))

    def _attachment_updated(self, old: Object, new: Object) -> None:
        self._attachment_set(new)
        before, after = old.get("status") or {}, new.get("status") or {}
        error = after.get("attachError") or {}
        if after.get("attached") and not before.get("attached"):
            self._attaches.end(new["metadata"]["name"])
            self._record_pod_events(new, "Normal", "SuccessfulAttachVolume", "AttachVolume.Attach succeeded", "")
        elif error and error != before.get("attachError"):
            self._report_attach_failure(new, error.get("message") or "")

    def _report_attach_failure(self, attachment: Object, message: str) -> None:
        self._record_pod_events(
            attachment, "Warning", "FailedAttachVolume", "AttachVolume.Attach failed", f": {message}"
        )

    def _record_pod_events(self, attachment: Object, kind: str, reason: str, summary: str, message: str) -> None:
        volume = self._volumes.find(volume_of(attachment))
        if volume is not None:
            text = f'{summary} for volume "{volume["metadata"]["name"]}" {message}'
            for pod in self._volumes.users(volume_of(attachment)).get(attachment["spec"]["nodeName"], ()):
                self._events.record(pod, kind, reason, text)

    def _attachment_deleted(self, attachment: Object) -> None:
        name = attachment["metadata"]["name"]
        self._attaches.abandon(name)
        self._detaches.end(name)
        self._unwanted_since.pop(name, None)
        self._detaching.discard(name)
        self._attachment_set(attachment)

    def _node_set(self, node: Object) -> None:
        name = node["metadata"]["name"]
        self._written_status.pop(name, None)  # a recreated Node has an empty status
        self._by_node.queue.add(Key("", name))
        for attachment in self._attachments.by_index("on-node", name):
            self._by_volume.queue.add(Key("", volume_of(attachment)))

    def _node_updated(self, old: Object, new: Object) -> None:
        name, attached = new["metadata"]["name"], _attached_volumes(new)
        if attached != _attached_volumes(old) and attached != self._written_status.get(name, attached):
            del self._written_status[name]  # another client changed the status
            self._by_node.queue.add(Key("", name))
        if _detach_fields(old) != _detach_fields(new):
            for attachment in self._attachments.by_index("on-node", name):
                self._by_volume.queue.add(Key("", volume_of(attachment)))

    # --- attaching ---

    async def reconcile(self, key: Key) -> Requeue | None:
        volume = self._volumes.find(key.name)
        if volume is None:
            return None  # the volume is unknown, so it cannot be detached safely
        users = self._volumes.users(key.name) if self._requires_attach(volume) else {}
        attached = {a["spec"]["nodeName"]: a for a in self._attachments.by_index(BY_VOLUME, key.name)}
        waits: list[float | None] = []
        for node_name, attachment in attached.items():
            if node_name in users:
                waits.append(self._check_attach_timeout(volume, attachment))
                self._unwanted_since.pop(attachment["metadata"]["name"], None)
                if attachment["metadata"]["name"] in self._detaching and not attachment["metadata"].get(
                    "deletionTimestamp"
                ):
                    self._detaching.discard(attachment["metadata"]["name"])
                    self._by_node.queue.add(Key("", node_name))
            elif not attachment["metadata"].get("deletionTimestamp"):
                waits.append(await self._detach(volume, attachment))
        for node_name, pods in users.items():
            if node_name in attached:
                self._reported_multi_attach.discard((key.name, node_name))
            elif allows_many_nodes(volume) or not attached:
                await self._attach(key.name, volume, node_name)
                attached[node_name] = {}
            elif (key.name, node_name) not in self._reported_multi_attach:
                self._reported_multi_attach.add((key.name, node_name))
                self._report_multi_attach(volume, pods, list(attached), users)
        after = min((seconds for seconds in waits if seconds is not None), default=None)
        return None if after is None else Requeue(after)

    def _requires_attach(self, volume: Object) -> bool:
        """Return whether the volume's driver requires an attach step."""
        driver = self._drivers.get(Key("", volume["spec"]["csi"]["driver"]))
        return driver is None or (driver.get("spec") or {}).get("attachRequired") is not False

    def _check_attach_timeout(self, volume: Object, attachment: Object) -> float | None:
        """Report an attachment that has timed out. Return the seconds until the next check."""
        status, csi = attachment.get("status") or {}, volume["spec"]["csi"]
        if status.get("attached") or status.get("attachError"):
            return None
        created = parse_time(attachment["metadata"]["creationTimestamp"])
        age = (utc_now() - created).total_seconds()
        if age < ATTACH_TIMEOUT:
            return ATTACH_TIMEOUT - age
        waited = f"timed out waiting for external-attacher of {csi['driver']} CSI driver"
        self._report_attach_failure(attachment, f"{waited} to attach volume {csi['volumeHandle']}")
        return ATTACH_TIMEOUT

    async def _attach(self, name: str, volume: Object, node_name: str) -> None:
        csi = volume["spec"]["csi"]
        own_name = attachment_name(csi["volumeHandle"], csi["driver"], node_name)
        self._attaches.begin(own_name, metrics.plugin_of(volume))
        attachment = {
            "metadata": {"name": own_name},
            "spec": {
                "attacher": csi["driver"],
                "nodeName": node_name,
                "source": source_of(name, volume),
            },
        }
        try:
            await self._client.create(ATTACHMENTS, attachment)
        except AlreadyExists:  # the watch will deliver it
            return

    def _report_multi_attach(
        self, volume: Object, pods: Iterable[Object], attached: Sequence[str], users: Mapping[str, list[Object]]
    ) -> None:
        others = [pod for name in attached for pod in users.get(name, ())]
        nodes = {name: self._nodes.get(Key("", name)) for name in attached}
        unresponsive = [name for name, node in nodes.items() if node is not None and not is_ready(node)]
        for pod in pods:
            text = multi_attach_message(volume["metadata"]["name"], pod, others, unresponsive)
            self._events.record(pod, "Warning", "FailedAttachVolume", text)

    # --- detaching -----------------------------------------------------------------------------------------

    async def _detach(self, volume: Object, attachment: Object) -> float | None:
        """Delete an unused attachment. Return the seconds to wait if a force detach is pending."""
        name, node_name = attachment["metadata"]["name"], attachment["spec"]["nodeName"]
        node, now = self._nodes.get(Key("", node_name)), asyncio.get_running_loop().time()
        waited = now - self._unwanted_since.setdefault(name, now)
        unresponsive = node is None or not is_ready(node)
        forced = (unresponsive and waited >= FORCE_DETACH_TIMEOUT) or (node is not None and is_out_of_service(node))
        if not forced and (node is None or _uses(node, volume)):
            return FORCE_DETACH_TIMEOUT - waited if unresponsive else None
        self._detaching.add(name)
        await self._update_node_status(Key("", node_name))
        if not forced and await self._is_in_use_live(volume, node_name):
            self._detaching.discard(name)
            self._by_node.queue.add(Key("", node_name))
            return None
        if forced:
            log.warning("force detaching %s from %s, which may still have it mounted", key_of(volume), node_name)
            metrics.FORCED_DETACHES.inc("out-of-service" if node is not None and is_out_of_service(node) else "timeout")
        self._detaches.begin(name, metrics.plugin_of(volume))
        try:
            uid = attachment["metadata"]["uid"]
            await self._client.delete(ATTACHMENTS, name, options={"preconditions": {"uid": uid}})
        except (NotFound, Conflict):
            self._detaches.abandon(name)
            return None
        return None

    async def _is_in_use_live(self, volume: Object, node_name: str) -> bool:
        """Check `volumesInUse` on the API server, because the cache may be stale."""
        try:
            return _uses(await self._client.get(resources.NODES, node_name), volume)
        except NotFound:
            return False

    # --- Node status ---

    async def _update_node_status(self, key: Key) -> None:
        """Update the Node's `volumesAttached` if it changed."""
        async with self._locks[key.name]:
            node = self._nodes.get(key)
            if node is None:
                self._written_status.pop(key.name, None)
                return
            known = (
                self._volumes.find(volume_of(attachment))
                for attachment in self._attachments.by_index("on-node", key.name)
                if (attachment.get("status") or {}).get("attached")
                and not attachment["metadata"].get("deletionTimestamp")
                and attachment["metadata"]["name"] not in self._detaching
            )
            names = sorted(_name_of(volume) for volume in known if volume is not None)
            if names == self._written_status.get(key.name, _attached_volumes(node)):
                return
            attached = [{"name": name, "devicePath": ""} for name in names]
            patch = {"status": {"volumesAttached": attached or None}}
            await self._client.patch(resources.NODES, key.name, patch, subresource="status")
            self._written_status[key.name] = names


def _attached_volumes(node: Object) -> list[str]:
    return sorted(volume["name"] for volume in (node.get("status") or {}).get("volumesAttached") or ())


def _name_of(volume: Object) -> str:
    return name_on_node(volume["spec"]["csi"]["driver"], volume["spec"]["csi"]["volumeHandle"])


def _uses(node: Object, volume: Object) -> bool:
    return _name_of(volume) in ((node.get("status") or {}).get("volumesInUse") or ())


def _detach_fields(node: Object) -> object:
    """Return the Node fields that affect detaching."""
    return (node.get("status") or {}).get("volumesInUse"), is_ready(node), is_out_of_service(node)
