"""
Approves or denies agents' CertificateSigningRequests. Pure.

The requester is a cluster's bootstrap token, an agent that renews, or an agent with an expired certificate. Modelled on
kube-controller-manager, pkg/controller/certificates/approver.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from cluster.machinery.objects import Object
from cluster.pki.signing_request import SigningRequest
from federation.membership import agents
from federation.membership.bootstrap_tokens import token_cluster


@dataclass(frozen=True, slots=True)
class Verdict:
    approved: bool
    why: str
    identity: str = ""
    """UID of kube-system, to store in the Cluster if it has none yet."""
    server: str = ""
    authority: str = ""
    """PEM in base64."""


def review_request(
    csr: Object, request: SigningRequest, cluster: Object | None, token: Object | None, others: Iterable[Object]
) -> Verdict:
    """
    Decide whether to approve a request.

    Args:
        csr: The stored request. The API server sets the requester.
        request: The parsed signing request.
        cluster: The Cluster that the request names.
        token: The Secret of the requester's bootstrap token, if one was used.
        others: All Clusters.
    """
    if errors := format_errors(csr, request):
        return Verdict(False, "; ".join(errors))
    name = request.content.common_name.removeprefix(agents.USER_PREFIX)
    if cluster is None:
        return Verdict(False, f"cluster {name} not found: register it with `federate join {name} --pull`")
    if not agents.is_pull(cluster):
        return Verdict(False, f"cluster {name} is in push mode and has no agent")
    if why := _authorization_error(csr, cluster, token):
        return Verdict(False, why)
    annotations = csr["metadata"].get("annotations") or {}
    identity = str(annotations.get(agents.IDENTITY) or "")
    if not identity:
        return Verdict(False, f"the request does not identify its cluster (annotation {agents.IDENTITY})")
    known = cluster["spec"].get("uid") or ""
    if known and known != identity:
        return Verdict(False, f"cluster {name} is a different cluster: its kube-system UID is {known}, not {identity}")
    for other in others:
        if other["metadata"]["name"] != name and (other.get("spec") or {}).get("uid") == identity:
            return Verdict(False, f"this cluster is already a member as {other['metadata']['name']}")
    server, authority = (str(annotations.get(key) or "") for key in (agents.SERVER, agents.AUTHORITY))
    return Verdict(True, f"the agent of cluster {name}", identity if not known else "", server, authority)


def format_errors(csr: Object, request: SigningRequest) -> list[str]:
    """Return the reasons why the request is not a well-formed agent request."""
    content, errors = request.content, []
    if not content.common_name.startswith(agents.USER_PREFIX) or content.common_name == agents.USER_PREFIX:
        errors.append(f"common name {content.common_name!r} does not name a member")
    if list(content.organizations) != [agents.GROUP]:
        errors.append(f"organization is {list(content.organizations)}, not {agents.GROUP}")
    if content.dns_names or content.ip_addresses or request.other_names:
        errors.append("subject alternative names are not allowed")
    usages = set(csr["spec"].get("usages") or ())
    if usages not in (set(agents.USAGES), {*agents.USAGES, "key encipherment"}):
        errors.append(f"usages are {sorted(usages)}, expected client usages")
    return errors


def _authorization_error(csr: Object, cluster: Object, token: Object | None) -> str:
    """Return why the requester may not act for the cluster, or an empty string if it may."""
    name, uid = cluster["metadata"]["name"], cluster["metadata"].get("uid") or ""
    user, groups = csr["spec"].get("username") or "", csr["spec"].get("groups") or ()
    if token is not None:
        if token_cluster(token) == (name, uid):
            return ""
        return f"the bootstrap token is not for cluster {name}: create a new one with `federate join {name} --pull`"
    known = agents.GROUP in groups or agents.RETURNING in groups
    if known and user == agents.user_of(name):
        return "" if agents.uid_of(groups) == uid else f"the certificate belongs to an earlier member named {name}"
    return f"{user or 'an anonymous user'} is not authorized for cluster {name}"
