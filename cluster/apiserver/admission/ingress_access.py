"""IngressAccess: warns the author of an Ingress that its requests will be denied, and names the remedy."""

from collections.abc import Iterable

from cluster.api import resources
from cluster.apiserver.admission.ingress_class import INGRESS_CLASSES
from cluster.apiserver.admission.plugin import Plugin
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest
from cluster.ingress.denials import denied_ingresses
from cluster.machinery.objects import Object


class IngressAccess(Plugin):
    """It rejects nothing: a rejected update that adds a restriction would leave the open Ingress in place."""

    name = "IngressAccess"
    operations = frozenset({CREATE, UPDATE})
    resources = frozenset({"ingresses.networking.k8s.io"})

    def classes(self) -> Iterable[Object]:
        return self.reader.list(INGRESS_CLASSES)

    async def validate(self, request: AdmissionRequest) -> None:
        if request.subresource or request.obj is None:
            return
        for denied in denied_ingresses(
            [request.obj], self.classes(), lambda key: self.reader.get(resources.SERVICES, key.namespace, key.name)
        ):
            request.warnings.extend(denied.messages)
