"""The mark of the NetworkPolicies that keep the copy of an application apart from the original. Pure."""

from cluster.machinery.objects import Object, annotations_of, labels_of

CONFINES = "backup.hanse.io/confines"
"""
Annotation of a NetworkPolicy, set to "true". kube-proxy lets its Pods connect only to what such policies allow.

Ordinary policies add up, so one that a chart brings would open the isolation. They also exempt a Pod's own node, where
the Ingress serves the original.
"""
SESSION = "backup.hanse.io/session"


def confines(policy: Object) -> bool:
    return annotations_of(policy).get(CONFINES) == "true"


def can_be_confined(pod: Object) -> bool:
    """The Pods that copy files must reach the repository. Only authors of NetworkPolicies can set their label."""
    return SESSION not in labels_of(pod)
