"""DenyServiceExternalIPs and AlwaysPullImages: disabled by default, recommended by hardening guides."""

from collections.abc import Iterator

from cluster.api.pod_references import containers_of
from cluster.apiserver.admission.plugin import Plugin, spec_of
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest, refuse
from cluster.machinery.field_errors import not_supported
from cluster.machinery.objects import Object
from cluster.settings import RELEASE_IMAGES


class DenyServiceExternalIPs(Plugin):
    """Rejects new external IPs on a Service, because they can be used to intercept traffic (CVE-2020-8554)."""

    name = "DenyServiceExternalIPs"
    operations = frozenset({CREATE, UPDATE})
    resources = frozenset({"services"})

    async def validate(self, request: AdmissionRequest) -> None:
        if request.subresource or request.obj is None:
            return
        old_ips = set(spec_of(request.old).get("externalIPs") or ())
        if not set(spec_of(request.obj).get("externalIPs") or ()) <= old_ips:
            raise refuse(request, "Use of external IPs is denied by admission control.")


class AlwaysPullImages(Plugin):
    """Forces a pull at every container start, so that a cached private image cannot be used without credentials."""

    name = "AlwaysPullImages"
    operations = frozenset({CREATE, UPDATE})
    resources = frozenset({"pods"})

    async def mutate(self, request: AdmissionRequest) -> None:
        for _, holder, key in _pull_policies(request):
            holder[key] = "Always"

    async def validate(self, request: AdmissionRequest) -> None:
        """Reject a policy that a webhook has changed back."""
        for path, holder, key in _pull_policies(request):
            if holder.get(key) != "Always":
                raise refuse(request, str(not_supported(f"{path}.{key}", holder.get(key) or "", ["Always"])))


def _pull_policies(request: AdmissionRequest) -> Iterator[tuple[str, Object, str]]:
    """Yield the path, object and key of each pull policy that must be Always."""
    if request.subresource not in ("", "ephemeralcontainers"):
        return
    # The policies of an existing Pod are immutable, so a Pod that is older than the plugin cannot get a new image.
    earlier = {container.get("name"): container.get("image") for container in containers_of(spec_of(request.old))}
    spec = spec_of(request.obj)
    for kind in ("initContainers", "containers", "ephemeralContainers"):
        for index, container in enumerate(spec.get(kind) or ()):
            if _is_in_a_registry(container.get("image")) and earlier.get(container.get("name")) != container["image"]:
                yield f"spec.{kind}[{index}]", container, "imagePullPolicy"
    for index, volume in enumerate(spec.get("volumes") or () if request.old is None else ()):
        if _is_in_a_registry((volume.get("image") or {}).get("reference")):
            yield f"spec.volumes[{index}].image", volume["image"], "pullPolicy"


def _is_in_a_registry(image: str | None) -> bool:
    return image is not None and not image.startswith(RELEASE_IMAGES)
