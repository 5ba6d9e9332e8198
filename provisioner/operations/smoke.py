"""A smoke test that runs one Pod on a node."""

import contextlib
import secrets
from collections.abc import Collection

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError, NotFound
from provisioner.errors import ProvisionError
from provisioner.polling import still_pending
from provisioner.transports.base import Transport

NAMESPACE = "kube-system"
START_TIMEOUT = 60.0  # seconds; it takes one or two
_IMAGE = "hanse.local/web:1"


async def run_pod(client: ApiClient, node: str, hosts: Collection[Transport] = ()) -> None:
    """Run a Pod on the node, wait until it is Running, and delete it. Raises ProvisionError."""
    name = f"hanse-smoke-{secrets.token_hex(3)}-{node}"

    async def pending_reason() -> str:
        try:
            pod = await _created(client, name, node)
        except ApiError as error:  # this apiserver may be the one that is restarting
            return str(error)
        return "" if _has_passed(pod) else _pending_reason(pod)

    try:
        if why := await still_pending(pending_reason, START_TIMEOUT, hosts=hosts):
            raise ProvisionError(
                f"node {node} cannot run a Pod",
                why=f"after {START_TIMEOUT:g} s: {why}",
                next_step="Read `journalctl -u kubelet -u containerd` on the host.",
                host=node,
            )
    finally:
        with contextlib.suppress(ApiError):  # a leftover Pod has an active deadline
            await client.delete(resources.PODS, name, namespace=NAMESPACE, options={"gracePeriodSeconds": 0})


def _has_passed(pod: Object) -> bool:
    """
    Return whether the Pod got as far as a healthy node can take it.

    A node at its Pod limit rejects it. If a webhook or an older release sets the pull policy Always, it gets a sandbox
    but no image, because no registry has that image.
    """
    status = pod.get("status") or {}
    must_pull = any(
        container.get("imagePullPolicy") == "Always" for container in pod.get("spec", {}).get("containers", ())
    )
    cannot_pull = must_pull and _pending_reason(pod).startswith(("ErrImagePull", "ImagePullBackOff"))
    return status.get("phase") == "Running" or status.get("reason") == "OutOfpods" or cannot_pull


async def _created(client: ApiClient, name: str, node: str) -> Object:
    try:
        return await client.get(resources.PODS, name, namespace=NAMESPACE)
    except NotFound:
        return await client.create(resources.PODS, _pod(name, node))


def _pod(name: str, node: str) -> Object:
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "namespace": NAMESPACE, "labels": {"app": "hanse-smoke"}},
        "spec": {
            "nodeName": node,
            "activeDeadlineSeconds": 1200,
            "terminationGracePeriodSeconds": 0,
            "tolerations": [{"operator": "Exists"}],
            "containers": [{"name": "web", "image": _IMAGE, "imagePullPolicy": "Never"}],
        },
    }


def _pending_reason(pod: Object) -> str:
    status = pod.get("status") or {}
    for container in status.get("containerStatuses") or ():
        waiting = (container.get("state") or {}).get("waiting")
        if waiting:
            return f"{waiting.get('reason')}: {waiting.get('message') or ''}".rstrip(": ")
    return f"it is {status.get('phase') or 'unknown'}"
