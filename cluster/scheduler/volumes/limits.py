"""
The NodeVolumeLimits filter: enforces each CSI driver's maximum number of volumes per Node.

Pure. Source: kube-scheduler, plugins/nodevolumelimits.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass

from cluster.api.storage.claims import class_of_claim
from cluster.api.storage.cloud_volumes import DRIVERS, as_csi, inline_volume_as_csi
from cluster.api.versions import Gate, enabled
from cluster.machinery.objects import Key, Object
from cluster.machinery.pod_claims import claim_names
from cluster.scheduler.node_info import NodeInfo
from cluster.scheduler.plugins.claims import Lookup
from cluster.scheduler.plugins.filters import Rejection

_TOO_MANY = Rejection("NodeVolumeLimits", ("node(s) exceed max volume count",), False)

Handle = tuple[str, str]
"""A driver name and a volume handle."""


@dataclass(frozen=True, slots=True)
class Attached:
    """Lookups for volumes, CSINodes and attachments."""

    claim: Lookup
    volume: Lookup
    storage_class: Lookup
    csi_node: Lookup
    attachments: Callable[[str], Iterable[Object]]
    """Lists a Node's VolumeAttachments."""
    driver: Lookup = lambda _: None

    def handles(self, pod: Object) -> set[Handle]:
        """Return the handles of the Pod's CSI volumes, including those not yet provisioned."""
        namespace = pod["metadata"]["namespace"]
        claims = (self.claim(Key(namespace, name)) for name, _ in claim_names(pod))
        volume_handles = {handle for claim in claims if claim is not None and (handle := self._handle(claim))}
        disks = (inline_volume_as_csi(volume, namespace) for volume in pod["spec"].get("volumes") or ())
        return volume_handles | {handle for disk in disks if disk is not None and (handle := handle_of(disk))}

    def _handle(self, claim: Object) -> Handle | None:
        volume = self.volume(Key("", claim["spec"].get("volumeName") or ""))
        if volume is not None:
            return handle_of(volume)
        made_by = self.storage_class(Key("", class_of_claim(claim))) or {}
        provisioner = made_by.get("provisioner")
        return (DRIVERS.get(provisioner, str(provisioner)), f"/{claim['metadata']['uid']}") if provisioner else None


def handle_of(volume: Object) -> Handle | None:
    csi = as_csi(volume)["spec"].get("csi")
    return (str(csi["driver"]), str(csi["volumeHandle"])) if csi else None


def drivers_of(csi_node: Object | None) -> set[str]:
    return {driver["name"] for driver in ((csi_node or {}).get("spec") or {}).get("drivers") or ()}


def limits_of(csi_node: Object | None) -> dict[str, int]:
    """Return a CSINode's volume limits by driver, omitting drivers without a limit."""
    drivers = ((csi_node or {}).get("spec") or {}).get("drivers") or ()
    counts = ((d["name"], (d.get("allocatable") or {}).get("count")) for d in drivers)
    return {name: int(count) for name, count in counts if count is not None}


class Limits:
    """The NodeVolumeLimits filter for one Pod."""

    def __init__(self, pod: Object, attached: Attached) -> None:
        self._attached = attached
        self._wanted = attached.handles(pod)
        self._required_drivers = {
            name
            for name, _ in (self._wanted if enabled(Gate.VOLUME_LIMIT_SCALING) else ())
            if ((attached.driver(Key("", name)) or {}).get("spec") or {}).get("preventPodSchedulingIfMissing")
        }

    @property
    def matters(self) -> bool:
        return bool(self._wanted)

    def refusal(self, node: NodeInfo, _: Collection[str] = ()) -> Rejection | None:
        csi_node = self._attached.csi_node(Key("", node.name))
        if self._required_drivers and (missing := self._required_drivers - drivers_of(csi_node)):
            return Rejection("NodeVolumeLimits", (f"{min(missing)} CSI driver is not installed on the node",), True)
        limits = limits_of(csi_node)
        if not any(driver in limits for driver, _ in self._wanted):
            return None
        attached = {handle for pod in node.with_disks.values() for handle in self._attached.handles(pod.pod)}
        attached.update(self._attached_handles(node.name))
        in_use, more = Counter(d for d, _ in attached), Counter(d for d, _ in self._wanted - attached)
        too_many = any(driver in limits and in_use[driver] + count > limits[driver] for driver, count in more.items())
        return _TOO_MANY if too_many else None

    def _attached_handles(self, node_name: str) -> Iterable[Handle]:
        """Yield the volumes that are attached to the Node, even if no Pod uses them."""
        for attachment in self._attached.attachments(node_name):
            source = attachment["spec"].get("source") or {}
            if source.get("inlineVolumeSpec"):
                volume: Object | None = {"spec": source["inlineVolumeSpec"]}
            else:
                volume = self._attached.volume(Key("", source.get("persistentVolumeName") or ""))
            handle = handle_of(volume) if volume is not None else None
            if handle is not None:
                yield attachment["spec"].get("attacher") or handle[0], handle[1]
