"""The Lease in federation-system in which a prober lists its failing probes. Pure."""

import hashlib
import itertools
import json
from collections.abc import Mapping

from cluster.machinery.objects import Key, Object
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.dns.probes.targets import Probe

PROBER = "federation.hanse.io/dns-prober"
"""The label of these Leases."""
FAILURES = "federation.hanse.io/failing-probes"
RENEW_SECONDS, EXPIRY_SECONDS = 15, 60
MAX_FAILURES = 4000
"""As many as fit into an annotation."""
_PREFIX = "dns-prober-"


def report_id(record_set: Key, probe: Probe) -> str:
    """Return the key of a probe in reports. It omits the timing, so that tuning a policy keeps the results."""
    what = f"{record_set} {probe.cluster} {probe.protocol} {probe.address} {probe.port} {probe.host} {probe.path}"
    return hashlib.sha256(what.encode()).hexdigest()[:16]


def lease_name(prober: str) -> str:
    return _PREFIX + hashlib.sha256(prober.encode()).hexdigest()[:12]


def lease_of(prober: str, failures: Mapping[str, str], now: str) -> Object:
    listed = json.dumps(dict(itertools.islice(failures.items(), MAX_FAILURES)), sort_keys=True)
    return {
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {
            "name": lease_name(prober),
            "namespace": SYSTEM_NAMESPACE,
            "labels": {PROBER: "true"},
            "annotations": {FAILURES: listed},
        },
        "spec": {"holderIdentity": prober, "leaseDurationSeconds": EXPIRY_SECONDS, "renewTime": now},
    }


def is_report(lease: Object) -> bool:
    """The label is not enough, because the agent of a member can add it to its own Lease."""
    return str(lease["metadata"]["name"]).startswith(_PREFIX)


def failures_in(lease: Object) -> dict[str, str]:
    """Return the error of each failing probe. A Lease that was damaged reports none until its next renewal."""
    try:
        return {key: str(error) for key, error in json.loads(lease["metadata"]["annotations"][FAILURES]).items()}
    except (KeyError, ValueError, AttributeError):
        return {}
