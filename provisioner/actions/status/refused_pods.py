"""Find the workloads that have no Pods because of their namespace's Pod Security level."""

import re
from collections.abc import Iterable

from cluster.api.pod_security import REFUSAL, level_of
from cluster.api.resources import EVENTS, NAMESPACES, Resource
from cluster.api.validation.pods.security_standards import violations
from cluster.client.rest import ApiClient, get_or_none
from cluster.data.applications.workloads import pod_of
from cluster.data.kinds import WORKLOADS
from cluster.machinery.names import dns_subdomain
from cluster.machinery.objects import Object
from provisioner.actions.status.model import RefusedWorkload

_KINDS = {resource.kind: resource for resource in WORKLOADS}
_LEVEL = re.compile(f'{REFUSAL} "(baseline|restricted):')


async def read_refused_workloads(client: ApiClient) -> list[RefusedWorkload]:
    """Check the subject of each Event again, because Events outlive their cause. Raises ApiError."""
    found = []
    events = (await client.list(EVENTS, field_selector="reason=FailedCreate"))["items"]
    for (namespace, name, resource), level in _refusals(events).items():
        workload = await get_or_none(client, resource, name, namespace)
        if workload is None or workload["spec"].get("replicas") == 0 or (pod := pod_of(workload)) is None:
            continue
        enforced = level_of(await get_or_none(client, NAMESPACES, namespace)) or level
        if violations(enforced, pod.get("metadata") or {}, pod["spec"]):
            needed = "privileged" if violations("baseline", pod.get("metadata") or {}, pod["spec"]) else "baseline"
            found.append(RefusedWorkload(namespace, f"{resource.kind} {name}", enforced, needed))
    return sorted(found, key=lambda entry: (entry.namespace, entry.workload))


def _refusals(events: Iterable[Object]) -> dict[tuple[str, str, Resource], str]:
    """Return the level that has refused each workload. A tenant can write any Event in its namespace. Pure."""
    refusals = {}
    for event in events:
        subject, level = event["involvedObject"], _LEVEL.search(event.get("message") or "")
        if level and subject.get("kind") in _KINDS and not dns_subdomain(subject.get("name") or ""):
            refusals[event["metadata"]["namespace"], subject["name"], _KINDS[subject["kind"]]] = level[1]
    return refusals
