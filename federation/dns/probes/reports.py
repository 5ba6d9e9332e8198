"""The Lease in federation-system in which a prober lists its failing probes. Pure."""

import hashlib
import json
from collections.abc import Iterable, Mapping

from cluster.machinery.objects import Key, Object
from cluster.shares.limits import DNS_PROBES
from cluster.shares.tables import fair_part, refusals
from federation.api.kinds import SYSTEM_NAMESPACE
from federation.dns.probes.targets import PROBES, Probe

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


def refused_record_sets(record_sets: Iterable[Object]) -> dict[Key, str]:
    """Return why the probes of each DNSRecordSet above its namespace's limit do not run."""
    return refusals(record_sets, DNS_PROBES, lambda record_set: len(record_set["spec"].get(PROBES) or ()))


def probes_over_limits(record_sets: Iterable[Object]) -> list[str]:
    """Name the existing DNSRecordSets whose probes a federation with this limit does not run."""
    return [f"DNSRecordSet {key} will not be probed: {why}" for key, why in refused_record_sets(record_sets).items()]


def lease_of(prober: str, failures: Mapping[str, str], namespaces: Mapping[str, str], now: str) -> Object:
    """`failures` has the error, and `namespaces` the namespace, of each `report_id`."""
    reported = fair_part(((namespaces[entry[0]], entry) for entry in failures.items()), MAX_FAILURES)
    listed = json.dumps(dict(reported), sort_keys=True)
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
