"""Makes a node pull images, with a Pod that runs none of their programs."""

import hashlib
from collections.abc import Iterable
from typing import NamedTuple

from cluster.api.image_references import stored_name
from cluster.api.resources import PODS, SERVICE_ACCOUNTS
from cluster.client.rest import ApiClient
from cluster.data.applications.changes.session import open_session
from cluster.data.copies.pods.manifests import DEFAULT_USER
from cluster.data.copies.pods.start import IMAGE_ERRORS
from cluster.machinery.objects import Key, Object, name_of
from cluster.machinery.status_errors import NotFound
from cluster.waiting import Wait

CANNOT_PULL = "cannot pull"
"""Begins the result of a pull that the node has tried."""
_PULL_SECONDS = 1800
_ERRORS = (*IMAGE_ERRORS, "ErrImagePull", "ImageInspectError")
_NO_PROGRAM = "/hanse-only-pulls-this-image"
_RESOURCES = {"cpu": "10m", "memory": "16Mi"}


class Pull(NamedTuple):
    """The images of a Pod, and where its credentials come from."""

    images: tuple[str, ...]
    secrets: tuple[str, ...]
    account: str
    policy: str = "IfNotPresent"


def pulls_for(spec: Object) -> tuple[Pull, Pull]:
    """Return the pull of a Pod's images, and one that only checks that the node has those with the policy Never."""
    containers = (*(spec.get("initContainers") or ()), *(spec.get("containers") or ()))
    images = sorted(
        {(each["image"], each.get("imagePullPolicy") == "Never") for each in containers if each.get("image")}
    )
    secrets = tuple(entry["name"] for entry in spec.get("imagePullSecrets") or () if entry.get("name"))
    account = spec.get("serviceAccountName") or "default"
    return (
        Pull(tuple(image for image, never in images if not never), secrets, account),
        Pull(tuple(image for image, never in images if never), secrets, account, "Never"),
    )


def pull_for(spec: Object) -> Pull:
    """Return the pull of a Pod's images, without those with the policy Never."""
    return pulls_for(spec)[0]


def missing_images(node: Object, images: Iterable[str]) -> list[str]:
    """Return those that the Node does not list. A Node that lists none tells nothing."""
    names = {stored_name(name) for entry in node["status"].get("images") or () for name in entry.get("names") or ()}
    return [image for image in images if names and stored_name(image) not in names]


async def pull_images(client: ApiClient, schedule: Key, node: str, pull: Pull) -> str:
    """Return what completes "node NAME" if an image is still missing. Raises BackupError or ApiError."""
    lease = f"hanse-pull-{hashlib.sha256(schedule.name.encode()).hexdigest()[:8]}"
    try:
        await client.get(SERVICE_ACCOUNTS, pull.account, namespace=schedule.namespace)
    except NotFound:  # it arrives with the application
        pull = pull._replace(account="default")
    async with open_session(client, schedule.namespace, lease) as session:
        pod, wait = await client.create(PODS, _manifest(session.metadata(), node, pull)), Wait(_PULL_SECONDS)
        while (result := _result(pod.get("status") or {}, pull)) is None and await wait.pause():
            pod = await client.get(PODS, name_of(pod), namespace=schedule.namespace)
    return f"has not pulled {', '.join(pull.images)} within {_PULL_SECONDS} s" if result is None else result


def _result(status: Object, pull: Pull) -> str | None:
    containers = status.get("containerStatuses") or ()
    for container in containers:
        if (waiting := container["state"].get("waiting") or {}).get("reason") in _ERRORS:
            return f"{CANNOT_PULL} {container['image']}: {waiting.get('message') or waiting['reason']}"
    if sum(bool(each.get("imageID")) or "terminated" in each["state"] for each in containers) == len(pull.images):
        return ""
    return (
        f"has rejected the Pod that pulls images: {status.get('message')}" if status.get("phase") == "Failed" else None
    )


def _manifest(metadata: Object, node: str, pull: Pull) -> Object:
    """It meets the Pod Security level `restricted`, and any ResourceQuota that has room for it."""
    container = {
        "command": [_NO_PROGRAM],
        "imagePullPolicy": pull.policy,
        "resources": {"requests": _RESOURCES, "limits": _RESOURCES},
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }
    spec = {
        "containers": [{**container, "name": f"image-{n}", "image": image} for n, image in enumerate(pull.images)],
        "imagePullSecrets": [{"name": name} for name in pull.secrets],
        "serviceAccountName": pull.account,
        "automountServiceAccountToken": False,
        "nodeName": node,
        "tolerations": [{"operator": "Exists"}],
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 1,
        "enableServiceLinks": False,
        "securityContext": {
            "runAsNonRoot": True,
            "runAsUser": DEFAULT_USER,
            "seccompProfile": {"type": "RuntimeDefault"},
        },
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
