"""Judges a report of the scale test and extrapolates it. No I/O."""

from typing import Any

from tests.scale.history import LEADERS

Report = dict[str, Any]


def problems(report: Report) -> list[str]:
    """Return the correctness properties that do not hold. Latencies are not judged."""
    messages = [f"the test was aborted: {report['aborted']}"] if "aborted" in report else []
    messages += [f"{name} exited: {exits[0]}" for name, exits in report["unexpected_exits"].items()]
    messages += [f"{name} did not keep its Lease" for name in LEADERS if report["leader_transitions"].get(name) != 0]
    if marked := report["nodes_marked_not_ready"]:
        messages.append(f"{len(marked)} nodes were marked NotReady, for example {marked[0]}")
    if report["pods"] < report["settings"]["pods"]:
        messages.append(f"only {report['pods']} Pods were created in time")
    if "aborted" not in report:
        if report["node_revisions_seen"] < report["nodes"]:
            messages.append("the history lacks some Nodes")
        if not report["pods"] == report["pods_found"] == report["pods_ready"]:
            messages.append(
                f"{report['pods_ready']} of {report['pods_found']} Pods are Ready, expected {report['pods']}"
            )
    return messages


def extrapolate(report: Report, nodes: int = 5000, pods: int = 150_000) -> Report:
    """
    Scale a complete run linearly.

    The memory that the nodes added grows with the nodes, and the rest of the peak with the Pods. CPU time and etcd's
    size grow by the larger of the two ratios.
    """
    by_nodes, by_pods, phases = nodes / report["nodes"], pods / report["pods"], report["phases"]
    factor, steady = max(by_nodes, by_pods), phases["steady"]
    services = {}
    for name, empty in phases["start"]["resident_mib"].items():
        registered = phases["register"]["resident_mib"][name]
        peak = max(phase["peak_resident_mib"][name] for phase in phases.values())
        services[name] = {
            "peak_resident_mib": round(empty + by_nodes * (registered - empty) + by_pods * (peak - registered)),
            "steady_cores": round(factor * steady["cpu_seconds"][name] / steady["seconds"], 2),
            "cpu_seconds_after_restart": round(factor * phases["after_restart"]["cpu_seconds"][name]),
        }
    return {
        "nodes": nodes,
        "pods": pods,
        "services": services,
        "etcd_database_mib": round(factor * report["etcd_database_mib"]),
    }
