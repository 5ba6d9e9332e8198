"""Read-only image volumes. The kubelet mounts them itself, because older runtimes cannot."""

import asyncio
import os
from collections.abc import Iterable
from functools import partial

from cluster.kubelet.images.manager import Recorder
from cluster.kubelet.pods.accessors import uid_of
from cluster.kubelet.pods.worker_context import NodeContext
from cluster.kubelet.volumes.mounts import mount_host
from cluster.kubelet.volumes.volume import Volume
from cluster.machinery.objects import Object


def image_references(pod: Object) -> set[str]:
    """Return the images that the pod's volumes use, which must not be garbage collected."""
    return {str(v["image"].get("reference")) for v in pod["spec"].get("volumes") or () if v.get("image")}


async def mount_image(
    node: NodeContext, pod: Object, volume: Object, secrets: Iterable[Object | None], record: Recorder
) -> Volume:
    """Pull the image and mount it once for all containers. Raises ImageError, ContainerRuntimeError, OSError."""
    source, uid = volume["image"], uid_of(pod)
    container = {"image": source.get("reference"), "imagePullPolicy": source.get("pullPolicy")}
    target = node.volumes.pod_dir(uid) / "volumes" / "kubernetes.io~image" / volume["name"]
    if not await asyncio.to_thread(os.path.ismount, target):
        image = await node.images.ensure(container, uid, secrets, record, partial(node.credentials.logins, pod))
        files = await node.runtime.image_files(image.id)
        await asyncio.to_thread(target.mkdir, parents=True, exist_ok=True)
        await asyncio.to_thread(mount_host, files, target)
    return Volume(target, read_only=True)
