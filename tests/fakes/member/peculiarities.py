"""
Settings that make a fake member deviate from a standard cluster. Every field can be changed at run time.

Times are in seconds. The defaults model a healthy Kubernetes 1.36.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field

from cluster.machinery.objects import Object
from cluster.machinery.status_errors import ApiError
from cluster.problems import Problem
from cluster.version import VERSION

WRITES = frozenset({"create", "update", "patch", "apply", "delete", "deletecollection"})


@dataclass
class Peculiarities:
    version: str = "v1.36.2"
    hanse_version: str = VERSION
    """Empty for a release that does not report it."""
    server_side_apply: bool = True
    """If False, apply patches get 415 and managedFields are not tracked, as before 1.16."""
    aggregated_discovery: bool = True
    watch_list: bool = True
    """If False, sendInitialEvents is an unknown parameter, as before 1.32."""
    bookmarks: bool = True
    without_groups: Collection[str] = ()
    """API groups, or group versions such as `policy/v1`, that are not served."""
    dead_apis: Collection[str] = ()
    """Group versions whose APIService is unavailable. Call `Api.refresh` after a change."""
    unlisted: Mapping[str, ApiError] = field(default_factory=dict)
    """Kinds whose reads fail, with the error."""

    latency: float = 0.0
    """Delay before each response and each watch event."""
    write_latency: float = 0.0
    watch_delay: float = 0.0
    """Delay between a change and its watch event."""
    hangs: bool = False
    """Accept requests without responding while this is True."""
    throttled: float = 0.0
    """Fraction of writes that get a 429."""
    retry_after: int = 1
    error_burst: int = 0
    """Number of upcoming requests that get a 500. Decremented automatically."""
    refused: Mapping[str, str] = field(default_factory=dict)
    """Kinds whose writes get a 403, with the message."""
    losing_answers: float = 0.0
    """Fraction of writes that succeed but lose their connection before the response."""

    sidecar: Object | None = None
    """A container that a simulated webhook injects into every Pod template."""
    dropped_pod_fields: Collection[str] = ()
    """Fields of a Pod template's spec that are silently dropped, as when their feature gate is off."""
    clock_skew: float = 0.0
    token: str = ""
    """The only accepted bearer token, apart from those issued by TokenRequest. Empty disables authentication."""
    rejects_issued_tokens: bool = False
    """Respond with 401 to the tokens from TokenRequests, as after the loss of their signing key."""
    validates: bool = True
    """Validate objects as upstream does, which takes half of a write's time."""
    ready: bool = True
    """Make workloads ready immediately. If False, their status is not updated."""
    ready_share: float = 1.0
    """Fraction of a workload's replicas that become ready."""
    ends_gracefully: Callable[[Object], bool] = lambda _: False
    """Whether a deleted Pod that is on a node stays until its kubelet removes it."""
    job_seconds: float = 0.0
    """How long the Pods of a Job run."""
    load_balancer: str = ""
    """Address that Services of type LoadBalancer get."""
    nodes: int = 0
    """Number of generated, static Ready nodes with 8 cores and 32 Gi each."""
    zones: tuple[str, ...] = ("a", "b", "c")
    region: str = ""
    problems: Collection[Problem] = ()
    """What the member lists, unless a test installs the kinds."""
    last_check: str = ""
    """When it last checked for problems. By default, it just has."""

    def serves(self, group: str, version: str) -> bool:
        return group not in self.without_groups and f"{group}/{version}" not in self.without_groups


def old_cluster(version: str = "v1.15.12") -> Peculiarities:
    """Return the settings of a cluster that predates server-side apply, EndpointSlices and policy/v1."""
    return Peculiarities(
        version=version,
        server_side_apply=False,
        aggregated_discovery=False,
        watch_list=False,
        bookmarks=False,
        without_groups=(
            "discovery.k8s.io",
            "policy",
            "flowcontrol.apiserver.k8s.io",
            "resource.k8s.io",
            "autoscaling/v2",
        ),
    )
