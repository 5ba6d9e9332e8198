"""
The part of NodeRestriction that limits the audiences of the tokens that a node requests for its Pods.

Source: kubernetes, plugin/pkg/admission/noderestriction (the feature ServiceAccountNodeAudienceRestriction).
"""

from collections.abc import Iterator

from cluster.api import resources
from cluster.apiserver.admission.plugin import PluginContext, spec_of
from cluster.apiserver.requests import AdmissionRequest, Attributes, ObjectReader, refuse
from cluster.machinery.field_errors import quoted
from cluster.machinery.objects import Object

VERB = "request-serviceaccounts-token-audience"
_CLAIMS, _VOLUMES = resources.named("persistentvolumeclaims"), resources.named("persistentvolumes")
_DRIVERS = resources.named("csidrivers.storage.k8s.io")


async def check_audience(request: AdmissionRequest, pod: Object, plugin_context: PluginContext) -> None:
    """Reject a node's TokenRequest unless the Pod's volumes need the audience or the node is authorized for it."""
    audience, *others = spec_of(request.obj).get("audiences") or ("",)
    if others:
        raise refuse(request, "node may only request 0 or 1 audiences")
    if audience in _audiences_of(pod, plugin_context.reader) or plugin_context.authorizer is None:
        return
    # The audience takes the place of the resource. Only a wildcard allows the default audience.
    attributes = Attributes(request.user, VERB, "", "v1", audience or "*", "", request.namespace, request.name)
    if not (await plugin_context.authorizer.authorize(attributes)).allowed:
        raise refuse(
            request,
            f"audience {quoted(audience)} not found in pod spec volume, {request.user.name} is not authorized to"
            " request tokens for this audience",
        )


def _audiences_of(pod: Object, reader: ObjectReader) -> Iterator[str]:
    """Yield the audiences of the Pod's projected tokens and of its CSI drivers. The default audience is empty."""
    for volume in spec_of(pod).get("volumes") or ():
        for source in (volume.get("projected") or {}).get("sources") or ():
            if (token := source.get("serviceAccountToken")) is not None:
                yield token.get("audience") or ""
        if driver := _driver_of(pod, volume, reader):
            for token in spec_of(reader.get(_DRIVERS, "", driver)).get("tokenRequests") or ():
                yield token.get("audience") or ""


def _driver_of(pod: Object, volume: Object, reader: ObjectReader) -> str:
    """Return the name of the volume's CSI driver, or an empty string."""
    claim_name = (volume.get("persistentVolumeClaim") or {}).get("claimName")
    if volume.get("ephemeral"):
        claim_name = f"{pod['metadata']['name']}-{volume['name']}"
    if claim_name:
        claim = reader.get(_CLAIMS, pod["metadata"]["namespace"], claim_name)
        volume = spec_of(reader.get(_VOLUMES, "", spec_of(claim).get("volumeName") or ""))
    return str((volume.get("csi") or {}).get("driver") or "")
