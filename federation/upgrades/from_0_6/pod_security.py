"""Keeps the federation's workloads that need more than the Pod Security level `baseline` able to run in any member."""

from functools import partial
from http import HTTPStatus

from cluster.api.pod_security import ALLOW_PRIVILEGED, ENFORCE, PRIVILEGED, REFUSAL, level_of
from cluster.api.resources import NAMESPACES, PODS
from cluster.client.rest import ApiClient
from cluster.data.applications.changes.privileges import violates_baseline
from cluster.data.applications.selection import list_all, list_if_served
from cluster.data.applications.workloads import pod_of
from cluster.data.kinds import SCHEDULES, WORKLOADS
from cluster.machinery.objects import Object, key_of, name_of
from cluster.machinery.status_errors import ApiError
from federation.api.kinds import GROUP
from federation.membership.fleet import Fleet
from federation.placement.not_propagated import is_propagated
from federation.upgrades.change import Change


async def privileged_namespaces(members: Fleet) -> list[Change]:
    """A member's own upgrade sees only what runs there, so it would not label the namespace of a standby."""
    federation = members.federation
    unlabelled = {name_of(each) for each in await list_all(federation, NAMESPACES) if not level_of(each)}
    reasons: dict[str, str] = {}
    for resource in WORKLOADS:
        for listed in await list_all(federation, resource):
            obj = {**listed, "apiVersion": resource.api_version, "kind": resource.kind}
            if is_propagated(obj) and violates_baseline(pod_of(obj) or {}):
                reasons.setdefault(key_of(obj).namespace, f"{resource.kind} {name_of(obj)}")
    for pod in await _protected_pods(federation):
        if violates_baseline(pod):
            reasons.setdefault(key_of(pod).namespace, f"Pod {name_of(pod)}")
    return [
        Change(
            f"Namespace {name} gets the label {ENFORCE}={PRIVILEGED}, because {reason} needs more than baseline.",
            partial(federation.patch, NAMESPACES, name, ALLOW_PRIVILEGED),
        )
        for name, reason in sorted(reasons.items())
        if name in unlabelled and not await _enforces_level(federation, name)
    ]


async def _protected_pods(federation: ApiClient) -> list[Object]:
    """Return the Pods of the applications with data, because those of an operator have no template."""
    namespaces = sorted({key_of(each).namespace for each in await list_if_served(federation, SCHEDULES)})
    return [pod for namespace in namespaces for pod in await list_all(federation, PODS, namespace)]


async def _enforces_level(federation: ApiClient, namespace: str) -> bool:
    """
    Return whether the federation already refuses privileged Pods there.

    A tenant could otherwise raise its level by creating a template and waiting for the next upgrade. The label names no
    member, so that only the federation judges the Pod.
    """
    spec = {"hostPID": True, "containers": [{"name": "trial", "image": "trial"}]}
    pod = {"metadata": {"generateName": "trial-", "labels": {f"{GROUP}/cluster": "No_Member"}}, "spec": spec}
    try:
        await federation.create(PODS, pod, namespace=namespace, params={"dryRun": "All"})
    except ApiError as error:
        if error.http_code >= HTTPStatus.INTERNAL_SERVER_ERROR:
            raise
        return REFUSAL in error.message
    return False
