"""A smoke test that runs one Pod on a node."""

import contextlib
import re
import secrets
from collections.abc import Collection, Mapping

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.rest import ApiClient, get_or_none
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from cluster.settings import WEB_DEMO_IMAGE
from provisioner.errors import ProvisionError
from provisioner.polling import still_pending
from provisioner.transports.base import Transport

NAMESPACE = "kube-system"
START_TIMEOUT = 60.0  # seconds; it takes one or two
PORT = 8080
_DENIED = re.compile("denied (the )?request|(failed|exceeded) quota|violates PodSecurity|usage per (Container|Pod)")
_WEBHOOK_IS_DOWN = "failed calling webhook"


def is_denied(error: ApiError) -> bool:
    """Return whether an admission policy, a webhook, a quota or a LimitRange has rejected the request."""
    return bool(_DENIED.search(str(error)))


async def run_pod(client: ApiClient, node: str, hosts: Collection[Transport] = ()) -> str:
    """
    Run a Pod on the node, wait until it is Running, and delete it. Raises ProvisionError.

    Returns why the Pod was not admitted, or an empty string. That says nothing about the node.
    """
    name, denial = f"hanse-smoke-{secrets.token_hex(3)}-{node}", ""

    async def failure() -> str:
        nonlocal denial
        try:
            pod = await get_or_create(client, resources.PODS, web_pod(name, node, {"app": "hanse-smoke"}))
        except ApiError as error:  # this apiserver may be the one that is restarting
            denial = str(error) if is_denied(error) or _WEBHOOK_IS_DOWN in str(error) else ""
            return "" if denial else str(error)
        return "" if is_running(pod) or cannot_run(pod) else pending_reason(pod)

    try:
        if why := await still_pending(failure, START_TIMEOUT, hosts=hosts):
            raise ProvisionError(
                f"node {node} cannot run a Pod",
                why=f"after {START_TIMEOUT:g} s: {why}",
                next_step="Read `journalctl -u kubelet -u containerd` on the host.",
                host=node,
            )
    finally:
        with contextlib.suppress(ApiError):  # a leftover Pod has an active deadline
            await client.delete(resources.PODS, name, namespace=NAMESPACE, options={"gracePeriodSeconds": 0})
    return denial


def is_running(pod: Object) -> bool:
    return (pod.get("status") or {}).get("phase") == "Running"


def cannot_run(pod: Object) -> bool:
    """
    Return whether even a healthy node cannot run the Pod.

    A node at its Pod limit rejects it. If a webhook or an older release sets the pull policy Always, it gets a sandbox
    but no image, because no registry has that image.
    """
    must_pull = any(
        container.get("imagePullPolicy") == "Always" for container in pod.get("spec", {}).get("containers", ())
    )
    cannot_pull = must_pull and pending_reason(pod).startswith(("ErrImagePull", "ImagePullBackOff"))
    return (pod.get("status") or {}).get("reason") == "OutOfpods" or cannot_pull


async def get_or_create(client: ApiClient, resource: Resource, wanted: Object) -> Object:
    existing = await get_or_none(client, resource, wanted["metadata"]["name"], NAMESPACE)
    return existing or await client.create(resource, wanted)


def web_pod(name: str, node: str, labels: Mapping[str, str]) -> Object:
    """Return a web server that runs despite taints and meets the restricted Pod Security Standard."""
    container = {
        "name": "web",
        "image": WEB_DEMO_IMAGE,
        "imagePullPolicy": "Never",
        "command": ["/bin/catatonit", "--", "/bin/busybox", "httpd", "-f", "-p", str(PORT), "-h", "/www"],
        "ports": [{"containerPort": PORT}],
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "namespace": NAMESPACE, "labels": dict(labels)},
        "spec": {
            "nodeName": node,
            "activeDeadlineSeconds": 1800,
            "terminationGracePeriodSeconds": 1,
            "tolerations": [{"operator": "Exists"}],
            "securityContext": {"runAsNonRoot": True, "runAsUser": 65534, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [container],
        },
    }


def pending_reason(pod: Object) -> str:
    status = pod.get("status") or {}
    for container in status.get("containerStatuses") or ():
        waiting = (container.get("state") or {}).get("waiting")
        if waiting:
            return f"{waiting.get('reason')}: {waiting.get('message') or ''}".rstrip(": ")
    for condition in status.get("conditions") or ():
        if condition["status"] != "True" and condition.get("message"):
            return str(condition["message"])
    return status.get("message") or f"it is {status.get('phase') or 'unknown'}"
