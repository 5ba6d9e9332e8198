"""Priority: resolves a Pod's PriorityClass to a priority, and allows only one default class."""

from cluster.api import resources
from cluster.apiserver.admission.plugin import Plugin, spec_of
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest, refuse
from cluster.machinery.causes import Cause
from cluster.machinery.objects import Object

PRIORITY_CLASSES = resources.named("priorityclasses.scheduling.k8s.io")
DEFAULT_POLICY = "PreemptLowerPriority"


class Priority(Plugin):
    name = "Priority"
    operations = frozenset({CREATE, UPDATE})
    resources = frozenset({"pods", "priorityclasses.scheduling.k8s.io"})

    async def mutate(self, request: AdmissionRequest) -> None:
        if request.resource.plural != "pods" or request.subresource or request.obj is None:
            return
        spec = request.obj.setdefault("spec", {})
        if request.operation == UPDATE:
            old = spec_of(request.old)
            for field in ("priority", "preemptionPolicy"):
                if spec.get(field) is None and old.get(field) is not None:
                    spec[field] = old[field]
            return
        value, policy = 0, DEFAULT_POLICY
        if name := spec.get("priorityClassName"):
            chosen = self.reader.get(PRIORITY_CLASSES, "", name)
            if chosen is None:
                chosen = await self.reader.get_current(PRIORITY_CLASSES, "", name)
            if chosen is None:
                raise refuse(request, f"no PriorityClass with name {name} was found").because(
                    Cause("MissingPriorityClass", name)
                )
        else:
            chosen = self._default()
            if chosen is not None:
                spec["priorityClassName"] = chosen["metadata"]["name"]
        if chosen is not None:
            value = int(chosen.get("value") or 0)
            policy = chosen.get("preemptionPolicy") or DEFAULT_POLICY
        requested = spec.get("priority")
        if requested is not None and requested != value:
            raise refuse(
                request,
                f"the integer value of priority ({requested}) must not be provided in pod spec; priority admission"
                f" controller computed {value} from the given PriorityClass name",
            )
        spec["priority"] = value
        requested = spec.get("preemptionPolicy")
        if requested is not None and requested != policy:
            raise refuse(
                request,
                f"the string value of PreemptionPolicy ({requested}) must not be provided in pod spec; priority"
                f" admission controller computed {policy} from the given PriorityClass name",
            )
        spec["preemptionPolicy"] = policy

    async def validate(self, request: AdmissionRequest) -> None:
        if request.resource.plural != "priorityclasses" or request.obj is None or not request.obj.get("globalDefault"):
            return
        name = request.obj["metadata"].get("name")
        for other in self.reader.list(PRIORITY_CLASSES):
            if other.get("globalDefault") and other["metadata"]["name"] != name:
                raise refuse(
                    request,
                    f"PriorityClass {other['metadata']['name']} is already marked as default."
                    " Only one default can exist",
                )

    def _default(self) -> Object | None:
        """Return the default class. If concurrent writes created several, return the one with the lowest value."""
        defaults = [c for c in self.reader.list(PRIORITY_CLASSES) if c.get("globalDefault")]
        return min(defaults, key=lambda c: int(c.get("value") or 0), default=None)
