"""IngressAccess: warns the author of an Ingress that its requests will be denied, and names the remedy."""

from cluster.api import resources
from cluster.api.ingress_classes import CLASS, CONTROLLER, IS_DEFAULT
from cluster.apiserver.admission.ingress_class import INGRESS_CLASSES
from cluster.apiserver.admission.plugin import Plugin
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest
from cluster.ingress.denials import denied_ingresses
from cluster.machinery.objects import Key, Object

_DEFAULT_CLASS = {"metadata": {"name": CLASS, "annotations": {IS_DEFAULT: "true"}}, "spec": {"controller": CONTROLLER}}


class IngressAccess(Plugin):
    """It rejects nothing: a rejected update that adds a restriction would leave the open Ingress in place."""

    name = "IngressAccess"
    operations = frozenset({CREATE, UPDATE})
    resources = frozenset({"ingresses.networking.k8s.io"})

    async def validate(self, request: AdmissionRequest) -> None:
        if request.subresource or request.obj is None:
            return
        # A federation usually has no IngressClass, because each member has its own.
        classes = self.reader.list(INGRESS_CLASSES)
        condition = "" if classes else "if Hanse serves this Ingress: "
        for denied in denied_ingresses([request.obj], classes or [_DEFAULT_CLASS], self._service):
            request.warnings.extend(condition + message for message in denied.messages)

    def _service(self, key: Key) -> Object | None:
        return self.reader.get(resources.SERVICES, key.namespace, key.name)
