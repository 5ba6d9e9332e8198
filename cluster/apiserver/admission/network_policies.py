"""NetworkPoliciesUnenforced: warns the author of a NetworkPolicy that this cluster does not enforce it."""

from cluster.apiserver.admission.plugin import Plugin
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest


class NetworkPoliciesUnenforced(Plugin):
    """Enabled by default. Clusters whose nodes enforce NetworkPolicies disable this plugin with a flag."""

    name = "NetworkPoliciesUnenforced"
    operations = frozenset({CREATE, UPDATE})
    resources = frozenset({"networkpolicies.networking.k8s.io"})

    async def validate(self, request: AdmissionRequest) -> None:
        request.warnings.append(
            "spec: no component of this cluster enforces NetworkPolicies; the policy is stored and all traffic stays "
            "allowed"
        )
