"""DenyServiceExternalIPs and AlwaysPullImages: disabled by default, recommended by hardening guides."""

from cluster.api.pod_references import containers_of
from cluster.apiserver.admission.plugin import Plugin, spec_of
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest, refuse


class DenyServiceExternalIPs(Plugin):
    """Rejects new external IPs on a Service, because they can be used to intercept traffic (CVE-2020-8554)."""

    name = "DenyServiceExternalIPs"
    operations = frozenset({CREATE, UPDATE})
    resources = frozenset({"services"})

    async def validate(self, request: AdmissionRequest) -> None:
        if request.subresource or request.obj is None:
            return
        had = set(spec_of(request.old).get("externalIPs") or ())
        if not set(spec_of(request.obj).get("externalIPs") or ()) <= had:
            raise refuse(request, "Use of external IPs is denied by admission control.")


class AlwaysPullImages(Plugin):
    """Forces a pull at every container start, so that a cached private image cannot be used without credentials."""

    name = "AlwaysPullImages"
    operations = frozenset({CREATE, UPDATE})
    resources = frozenset({"pods"})

    async def mutate(self, request: AdmissionRequest) -> None:
        if request.obj is None or request.subresource not in ("", "ephemeralcontainers"):
            return
        for container in containers_of(spec_of(request.obj)):
            container["imagePullPolicy"] = "Always"
