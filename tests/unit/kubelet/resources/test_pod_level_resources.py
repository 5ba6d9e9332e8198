"""
Pod-level resources: API defaults, QoS class and cgroup limits.

The cases are from upstream's test/e2e/common/node/pod_level_resources.go.
"""

import pytest

from cluster.api.defaults.pod import default_pod
from cluster.kubelet.resources.requests_and_limits import pod_limits, pod_requests, qos_class

NONE = ""


def resources(text):
    """`50/100 30/60`: requests and limits of CPU (m) and memory (Mi); a gap is not set."""
    requirements = {"requests": {}, "limits": {}}
    for name, unit, part in zip(("cpu", "memory"), ("m", "Mi"), text.split(), strict=False):
        for kind, amount in zip(("requests", "limits"), part.split("/"), strict=True):
            if amount:
                requirements[kind][name] = amount + unit
    return {kind: amounts for kind, amounts in requirements.items() if amounts}


def amounts(text):
    return {
        kind: {n: int(a.rstrip("mMi")) * (1 if n == "cpu" else 1 << 20) for n, a in values.items()}
        for kind, values in ({"requests": {}, "limits": {}} | resources(text)).items()
    }


@pytest.mark.parametrize(
    ("pod_level", "containers", "quality", "together", "filled"),
    [
        (NONE, ("50/50 70/70", "70/70 50/50"), "Guaranteed", "120/120 120/120", NONE),
        ("100/100 100/100", (NONE, NONE), "Guaranteed", "100/100 100/100", None),
        ("100/100 100/100", ("50/100 50/100", "50/100 50/100"), "Guaranteed", "100/100 100/100", None),
        ("100/100 100/100", ("50/100 50/100", NONE), "Guaranteed", "100/100 100/100", None),
        ("/100 /100", (NONE, NONE), "Guaranteed", "100/100 100/100", None),
        ("/100 /100", ("/50 /50", "/30 /30"), "Burstable", "80/100 80/100", None),
        ("/100 /100", ("50/ 50/", "30/ 30/"), "Burstable", "80/100 80/100", None),
        ("100/ 100/", (NONE, NONE), "Burstable", "100/ 100/", None),
        ("100/ 100/", ("50/ 50/", "30/ 30/"), "Burstable", "100/ 100/", None),
        ("100/ 100/", ("50/50 50/50", "30/ 30/"), "Burstable", "100/ 100/", None),
        ("100/ 100/", ("/50 /50", "/50 /50"), "Burstable", "100/100 100/100", "100/ 100/"),
        ("100/ 100/", ("/50 /50", NONE), "Burstable", "100/ 100/", None),
        ("100/ 100/", ("30/30 30/30", "30/30 30/30"), "Burstable", "100/60 100/60", "100/ 100/"),
        ("50/100 50/100", (NONE, NONE), "Burstable", "50/100 50/100", None),
        ("50/100 50/100", ("20/100 20/100", "30/100 30/100"), "Burstable", "50/100 50/100", None),
        ("50/100 50/100", ("50/ 30/", "/ 20/"), "Burstable", "50/100 50/100", None),
        ("/200 200/200", ("100/100 100/100", NONE), "Burstable", "100/200 200/200", None),
        (NONE, (NONE, NONE), "BestEffort", NONE, NONE),
    ],
)
def test_pod_level_resources(pod_level, containers, quality, together, filled):
    spec = {"containers": [{"name": f"c{i}", "resources": resources(c)} for i, c in enumerate(containers)]}
    if pod_level:
        spec["resources"] = resources(pod_level)
    pod = {"spec": spec}
    default_pod(pod)
    assert spec.get("resources", {}) == resources(together if filled is None else filled)
    assert qos_class(pod) == quality
    assert {"requests": pod_requests(pod), "limits": pod_limits(pod)} == amounts(together)
