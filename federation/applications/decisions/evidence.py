"""The input of the gate before a failover that loses writes, which federation/applications/fencing/ supplies."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Evidence:
    """What is known about the application in the cluster that has its data. Empty texts are the normal case."""

    answers: str = ""
    """The application still answers there, or its probes have not failed often enough yet."""
    maintenance: str = ""
    """Maintenance was announced, and the announcement has not expired."""
    not_fenced: str = ""
    """The policy asks for fencing, and the nodes may still run the application."""
    fenced_at: str = ""
    """When `not_fenced` ends by itself, in RFC 3339. Empty while the nodes still renew their lease."""
    is_withdrawn: bool = False
    """The federation withholds the lease from the whole cluster, so its nodes may have stopped the application."""
    has_lease_ended: bool = False
    is_cut_off: bool = False
    """The lease has expired, and the nodes have not reached the bucket since the federation last reached them."""
    is_alive: bool = False
    """The cluster became Unreachable only recently, and its nodes renew a short lease. Its API may be restarting."""
    target_lacks_fence: bool = False
    """The cluster that an operation will switch to has not received the fence, so Pods would start without it."""
    cannot_fence: str = ""
    """The policy asks for fencing, and waiting will not show that the application has stopped."""
    cannot_revoke: str = ""
    """The bucket does not work for the federation. No failover switches until it does."""
    cannot_renew: str = ""
    """No reason to wait: why an outage of only the federation or the API server would stop the application now."""
    warning: str = ""
    """No reason to wait: what else weakens fencing."""
