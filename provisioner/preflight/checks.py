"""The list of all preflight checks, and the functions that run them. Only `check_operator` does I/O."""

from collections.abc import Collection, Iterable

from inventory.model import ClusterSpec
from provisioner.preflight import (
    check_firewall,
    check_fleet,
    check_network,
    check_operator,
    check_resources,
    check_system,
)
from provisioner.preflight.model import Check, Fleet, Result, Severity, as_finding

CHECKS: tuple[Check, ...] = (
    *check_operator.CHECKS,
    *check_system.CHECKS,
    *check_resources.CHECKS,
    *check_network.CHECKS,
    *check_firewall.CHECKS,
    *check_fleet.CHECKS,
)

RETIRED = frozenset({"os.python", "os.glibc"})
"""Checks that no longer exist. `--skip-check` still accepts them, so that existing scripts keep working."""

TRAFFIC_TEST = "net.traffic"
"""The ID with which `--skip-check` skips the test that ends the creation of a cluster."""

DROPS_POD_TRAFFIC = "net.forward-rules"
"""The check whose findings are certain. A host with ufw may forward packets by rules that ufw does not list."""
FORWARD_CHECKS = ("net.firewall-forward", DROPS_POD_TRAFFIC)

SPACE_CHECKS = ("disk.releases", "disk.state", "disk.containerd", "disk.etcd")
"""They ask for the space of an installation, so they do not keep an installed host from being repaired."""

FOR_PODS = frozenset(
    {
        "cgroup.controllers", "cgroup.cpuset", "disk.containerd", "disk.containerd-filesystem", "kernel.bridge",
        "kernel.btrfs", "kernel.conntrack", "kernel.namespaces", "kernel.nf-conntrack-max", "kernel.nf-tables",
        "kernel.overlay", "kernel.rp-filter", "kernel.seccomp", "kernel.veth", "kernel.vxlan", "memory.swap",
        "net.overlap", "net.vxlan-port", "os.nodev", "os.selinux-pods", "remains.cni-config",
        "remains.containerd-runs", "remains.crio-runs", "remains.docker-runs", "remains.links",
    }
)  # fmt: skip
"""Checks that are skipped on the hosts of a federation, which run no Pods."""


def unknown(ids: Iterable[str]) -> list[str]:
    """Return the ids that belong to no check."""
    known = {check.id for check in CHECKS} | RETIRED | {TRAFFIC_TEST}
    return [check_id for check_id in ids if check_id not in known]


def run_checks(fleet: Fleet, skipped: Collection[str] = (), *, facts_only: bool = False) -> list[Result]:
    """Return all findings: errors first, and otherwise in the order of the checks."""
    selected = [check for check in CHECKS if not check.offline and (check.by_facts or not facts_only)]
    return _run_all(selected, fleet, skipped)


def run_forward_checks(fleet: Fleet) -> list[Result]:
    """Return the findings of the checks whether the hosts' firewalls forward Pod traffic."""
    return _run_all([check for check in CHECKS if check.id in FORWARD_CHECKS], fleet, ())


def run_offline_checks(spec: ClusterSpec, skipped: Collection[str] = ()) -> list[Result]:
    """Return the findings of the checks that need no connection to a host."""
    return _run_all([check for check in CHECKS if check.offline], Fleet(spec, ()), skipped)


def _run_all(checks: Iterable[Check], fleet: Fleet, skipped: Collection[str]) -> list[Result]:
    results = [
        Result(check.id, check.severity, finding.host, finding.why, finding.fix or check.fix)
        for check in checks
        if check.id not in skipped and not (fleet.spec.federation and check.id in FOR_PODS)
        for finding in map(as_finding, check.test(fleet))
    ]
    return sorted(results, key=lambda result: result.severity is not Severity.ERROR)
