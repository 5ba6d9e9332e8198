"""
The ConfigMap that revokes the client certificates of a node's earlier installations.

A reinstalled host keeps its name, so the certificates on its old disk have the right subject. Kubelets renew them, so
their serial numbers are unknown. They are therefore revoked by their time of issue.
"""

NAMESPACE, NAME = "kube-system", "hanse-revoked-nodes"
"""Each key is the name of a node. Its value is the RFC 3339 time before which the revoked certificates were issued."""
