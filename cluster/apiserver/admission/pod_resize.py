"""PodResizeValidator: rejects a Pod resize that exceeds the node's allocatable resources."""

from cluster.api import quota, resources
from cluster.apiserver.admission.plugin import Plugin, spec_of
from cluster.apiserver.requests import UPDATE, AdmissionRequest, refuse
from cluster.machinery.objects import Object
from cluster.machinery.quantity import Quantity


class PodResizeValidator(Plugin):
    name = "PodResizeValidator"
    operations = frozenset({UPDATE})
    resources = frozenset({"pods"})

    async def validate(self, request: AdmissionRequest) -> None:
        node_name = spec_of(request.obj).get("nodeName")
        if request.subresource != "resize" or not node_name or spec_of(request.obj) == spec_of(request.old):
            return
        node = self.reader.get(resources.NODES, "", node_name)
        if node is None:
            raise refuse(request, f'node "{node_name}" not found')
        allocatable = (node.get("status") or {}).get("allocatable") or {}
        if short := _exceeded_resources(request.obj or {}, allocatable):
            rejected = refuse(request, f"node didn't have enough allocatable resources: {'; '.join(short)}")
            rejected.details = {**(rejected.details or {}), "causes": [{"reason": "NodeCapacity"}]}
            raise rejected


def _exceeded_resources(pod: Object, allocatable: Object) -> list[str]:
    wanted = quota.usage_of("pods", pod)
    exceeded = []
    for name in ("cpu", "memory"):
        requested, available = wanted.get(f"requests.{name}", quota.ZERO), Quantity.parse(allocatable.get(name, "0"))
        if available < requested:
            shown = (requested.milli, available.milli) if name == "cpu" else (requested.value, available.value)
            exceeded.append(f"{name}, requested: {shown[0]}, allocatable: {shown[1]}")
    return exceeded
