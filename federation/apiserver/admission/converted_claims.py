"""
Lets the template of a converted claim name the class that its manifest names, although the claim has another one.

The class of a claim cannot change, so a Helm release could otherwise be neither upgraded nor rolled back.
"""

from cluster.api.resources import NAMESPACES
from cluster.api.storage.classes import INSTANT_CLASS
from cluster.apiserver.admission.plugin import Plugin, spec_of
from cluster.apiserver.registry.workload_strategies import ClaimStrategy
from cluster.apiserver.requests import UPDATE, AdmissionRequest, refuse
from cluster.data.applications.conversion import converted_classes
from cluster.machinery.objects import Object

_CLASS = "storageClassName"


class ClaimTemplate(ClaimStrategy):
    """A claim template, whose class can change from and to `instant`."""

    def old_for_validation(self, new: Object, old: Object) -> Object:
        after, spec = spec_of(new).get(_CLASS), dict(spec_of(old))
        if INSTANT_CLASS not in (spec.pop(_CLASS, None), after):
            return old
        return {**old, "spec": spec if after is None else {**spec, _CLASS: after}}


class ConvertedClaims(Plugin):
    """Rejects or explains these changes, because none of them moves a claim to another volume."""

    name = "ConvertedClaims"
    operations = frozenset({UPDATE})
    resources = frozenset({"persistentvolumeclaims"})

    async def validate(self, request: AdmissionRequest) -> None:
        before, after = spec_of(request.old).get(_CLASS), spec_of(request.obj).get(_CLASS)
        if before in (None, after) or before in converted_classes(self.reader.get(NAMESPACES, "", request.namespace)):
            return
        if after == INSTANT_CLASS:
            command = f"federate protect {request.namespace} --convert"
            raise refuse(request, f"the class of a claim cannot change; `{command}` gives it instant copies")
        request.warnings.append(f"the existing claim keeps the StorageClass {INSTANT_CLASS}")
