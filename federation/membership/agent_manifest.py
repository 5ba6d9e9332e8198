"""
Builds the objects that run the agent in a member cluster, for `kubectl apply`. Pure.

Leaving deletes the Namespace. The cluster-scoped objects follow through owner references that the agent sets.
"""

import json
from collections.abc import Sequence

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.service_accounts import ALL_RIGHTS, account_with_role, entry
from cluster.machinery.objects import Object, copy_object
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.membership.invite import Invitation
from federation.membership.ownership.mark import ID, NAME
from federation.membership.tokens import MEMBER_LABEL

AGENT = "federation-agent"
LOOKOUT = "federation-lookout"
BOOTSTRAP = "federation-agent-bootstrap"
"""The Secret with the bootstrap token. The agent's certificate is in a separate Secret."""
SECURITY_CONTEXT = {
    "allowPrivilegeEscalation": False,
    "readOnlyRootFilesystem": True,
    "runAsNonRoot": True,
    "runAsUser": 65532,
    "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}
"""For containers of the agent's image. It meets the restricted Pod Security Standard."""
QUOTAS = resources.named("resourcequotas")
PRIORITY_CLASS = "system-cluster-critical"
CRITICAL_PODS = {
    "hard": {"pods": "1k"},
    "scopeSelector": {
        "matchExpressions": [{"scopeName": "PriorityClass", "operator": "In", "values": [PRIORITY_CLASS]}]
    },
}
"""The spec of a ResourceQuota that limits nothing. GKE admits Pods of this class only where a quota covers them."""
TOLERATIONS = [
    {"key": f"node.kubernetes.io/{state}", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 10}
    for state in ("not-ready", "unreachable")
]
"""By default, a Pod stays on a dead node for five minutes."""
_MOUNTED = "/etc/federation-agent"


def agent_objects(invitation: Invitation, image: str = "") -> list[tuple[Resource, Object]]:
    """Return the objects in creation order. Without an image the Deployment is omitted."""
    labels = {MEMBER_LABEL: "federation"}
    inside = {"namespace": SYSTEM_NAMESPACE, "labels": labels}
    namespace: Object = {"name": SYSTEM_NAMESPACE, "labels": labels}
    if invitation.mark is not None:
        namespace["annotations"] = {ID: invitation.mark.federation, NAME: invitation.mark.name}
    data = {"token": invitation.token.text, "ca-cert-hash": "\n".join(invitation.pins)}
    objects = [
        entry(resources.NAMESPACES, namespace),
        *account_with_role(SYSTEM_NAMESPACE, AGENT, AGENT, ALL_RIGHTS, labels),
        entry(resources.SECRETS, {"name": BOOTSTRAP, **inside}, type="Opaque", stringData=data),
    ]
    if image:
        objects.append(entry(QUOTAS, {"name": AGENT, **inside}, spec=CRITICAL_PODS))
        objects.append(entry(resources.DEPLOYMENTS, {"name": AGENT, **inside}, spec=_deployment(invitation, image)))
    return objects


def _deployment(invitation: Invitation, image: str) -> Object:
    labels = {"app.kubernetes.io/name": AGENT}
    container: Object = {
        "name": "agent",
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["python3", "-m", "federation.agent"],
        "args": arguments(invitation, f"{_MOUNTED}/token"),
        "volumeMounts": [{"name": "bootstrap", "mountPath": _MOUNTED, "readOnly": True}],
        "resources": {"requests": {"cpu": "20m", "memory": "80Mi"}, "limits": {"memory": "256Mi"}},
        "securityContext": SECURITY_CONTEXT,
    }
    # Readable only by owner and group. The token is not needed once the agent has a certificate.
    bootstrap = {"name": "bootstrap", "secret": {"secretName": BOOTSTRAP, "optional": True, "defaultMode": 0o440}}
    return {
        "replicas": 1,
        "strategy": {"type": "Recreate"},  # two agents must never run for one member
        "selector": {"matchLabels": labels},
        "template": {
            "metadata": {"labels": labels},
            "spec": {
                "serviceAccountName": AGENT,
                "securityContext": {"fsGroup": 65532},
                "priorityClassName": PRIORITY_CLASS,
                "nodeSelector": {"kubernetes.io/os": "linux"},
                "tolerations": TOLERATIONS,
                "containers": [container],
                "volumes": [bootstrap],
            },
        },
    }


def lookout_of(agent: Object, node: str, *, has_node: bool) -> Object:
    """
    Return the Deployment of the lookout for the agent's Deployment, whose Pod runs on `node`.

    It has a command of its own, because an earlier release would ignore a flag and run as a second agent.
    """
    labels, template = {"app.kubernetes.io/name": LOOKOUT}, copy_object(agent["spec"]["template"])
    template["metadata"]["labels"] |= labels
    pod = template["spec"]
    for container in pod["containers"]:
        if container["name"] == "agent":
            container["command"] = ["python3", "-m", "federation.agent.lookout"]
    affinity = pod.setdefault("affinity", {}).setdefault("nodeAffinity", {})
    required = affinity.setdefault("requiredDuringSchedulingIgnoredDuringExecution", {"nodeSelectorTerms": [{}]})
    for term in required["nodeSelectorTerms"]:
        term.setdefault("matchFields", []).append({"key": "metadata.name", "operator": "NotIn", "values": [node]})
    owner = {"apiVersion": "apps/v1", "kind": "Deployment", "name": AGENT, "uid": agent["metadata"]["uid"]}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": LOOKOUT, "namespace": SYSTEM_NAMESPACE, "ownerReferences": [owner]},
        "spec": {
            "replicas": int(has_node),
            "revisionHistoryLimit": 0,
            "selector": {"matchLabels": labels},
            "template": template,
        },
    }


def arguments(invitation: Invitation, token_file: str) -> list[str]:
    """Return the agent's flags. They contain no secrets."""
    return [
        f"--cluster={invitation.cluster}",
        f"--federation-server={invitation.server}",
        f"--token-file={token_file}",
        *(f"--discovery-token-ca-cert-hash={pin}" for pin in invitation.pins),
    ]


def manifest(objects: Sequence[tuple[Resource, Object]]) -> str:
    """Return a multi-document YAML file. Each document is JSON, which is valid YAML."""
    return "".join(_document(obj) for _resource, obj in objects)


def _document(obj: Object) -> str:
    return f"---\n{json.dumps(obj, indent=2)}\n"
