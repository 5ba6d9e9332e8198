"""The kinds in which a cluster or a federation lists its problems."""

from pathlib import Path

from cluster.api.resources import Resource
from cluster.machinery.manifests import read_manifests
from cluster.machinery.objects import Object, copy_object

GROUP = "status.hanse.io"
PROBLEMS = Resource(GROUP, "v1alpha1", "problems", "Problem", namespaced=True)
CLUSTER_PROBLEMS = Resource(GROUP, "v1alpha1", "clusterproblems", "ClusterProblem", namespaced=False)
CHECKS = Resource(GROUP, "v1alpha1", "problemchecks", "ProblemCheck", namespaced=False)
ALL = (PROBLEMS, CLUSTER_PROBLEMS, CHECKS)
CURRENT = "current"
"""The name of the only ProblemCheck."""
ACKNOWLEDGED = f"{GROUP}/acknowledged"
"""Annotation of a problem that is not critical: the last day on which it needs no attention, as YYYY-MM-DD."""
FORWARDED_UNTIL = f"{GROUP}/forwarded-until"
"""Annotation of a member's Namespace federation-system: until when its federation sends its critical problems."""

MANIFEST = Path(__file__).with_name("addon") / "problems.yaml"
"""The CRDs and the roles that may read them, which are installed as an addon."""


def problem_definitions() -> list[Object]:
    """Return the CRDs, without the labels of an addon."""
    return [
        copy_object({**obj, "metadata": {"name": obj["metadata"]["name"]}})
        for obj in read_manifests(MANIFEST.read_bytes())
        if obj["kind"] == "CustomResourceDefinition"
    ]
