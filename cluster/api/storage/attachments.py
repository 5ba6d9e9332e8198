"""The names of a CSI volume on a Node, shared by the attach/detach controller and the kubelet."""

from hashlib import sha256


def attachment_name(handle: str, driver: str, node_name: str) -> str:
    """Return the deterministic name of the VolumeAttachment."""
    return f"csi-{sha256((handle + driver + node_name).encode()).hexdigest()}"


def name_on_node(driver: str, handle: str) -> str:
    """Return the volume's name in a Node's `volumesAttached` and `volumesInUse`."""
    return f"kubernetes.io/csi/{driver}^{handle}"
