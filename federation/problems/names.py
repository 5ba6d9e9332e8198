"""The problems of DNS names and of their certificates. Pure."""

from collections.abc import Iterable, Iterator, Sequence

from msgspec.structs import replace

from cluster.acme.conditions import condition_in
from cluster.acme.problems import certificate_problem
from cluster.api.acme.kinds import ISSUING
from cluster.api.resources import Resource
from cluster.machinery.objects import Object, key_of
from cluster.problems import Problem, Ref, Severity
from federation.dns.cluster_problems import NOT_RUNNING, NOT_SERVING, problems_in
from federation.dns.public_addresses import PUBLIC
from federation.dns.routes import display_name, route_of
from federation.placement.status.conditions import number
from federation.problems.wording import MINUTE

DELAY_SECONDS = 900.0
"""Longer than a rollout or a reboot usually takes."""


def of_names(record_sets: Iterable[Object], placements: Iterable[Object], others: Sequence[Problem]) -> list[Problem]:
    """
    Return a problem for each name and cluster with a fault between its address and the Pods.

    A part that does not run in a cluster is only information, unless a workload of its namespace is stopped there or
    has no ready Pod. `others` are the problems found so far, of which an application's outage explains its names.
    """
    lacking = {(key_of(each).namespace, cluster) for each in placements for cluster in _without_pods(each)}
    down = {each.about.namespace for each in others if each.about and each.reason == "ApplicationDown"}
    problems = {}
    for record_set in record_sets:
        namespace = key_of(record_set).namespace
        for found in (each for each in problems_in(record_set) if each.reason in (NOT_SERVING, NOT_RUNNING)):
            is_intended = found.reason == NOT_RUNNING and (namespace, found.cluster) not in lacking
            problems[found.name, found.cluster] = Problem(
                "NameNotServed",
                f"Member cluster {found}.",
                "federate dns status",
                subject=found.name,
                about=_owner(record_set),
                cause=found.reason,
                severity=Severity.INFO if is_intended else Severity.WARNING,
                delay=DELAY_SECONDS,
                occurrence=found.cluster,
                is_explained=is_intended or namespace in down,
            )
    return list(problems.values())


def _owner(record_set: Object) -> Ref:
    """Return the Service, Ingress or HTTPRoute that has the names."""
    kind, key = route_of(key_of(record_set)) or ("Service", key_of(record_set))
    return Ref(kind, *key)


def _without_pods(placement: Object) -> set[str]:
    """Return the clusters in which a workload is placed, but is stopped or has only Pods that are not ready."""
    placed = {entry["name"] for entry in placement["spec"].get("clusters") or ()}
    statuses = {entry["name"]: entry.get("status") for entry in (placement.get("status") or {}).get("clusters") or ()}
    unready = (
        name for name, each in statuses.items() if number(each, "replicas") and not number(each, "readyReplicas")
    )
    return placed & {*(placement["spec"].get("stoppedIn") or ()), *unready}


def of_record_set(record_set: Object) -> Iterator[Problem]:
    name, about = display_name(str(key_of(record_set))), _owner(record_set)
    conditions = (record_set.get("status") or {}).get("conditions") or ()
    if errors := [entry.get("message") or entry["type"] for entry in conditions if entry.get("status") == "False"]:
        message = f"The DNS records of {name} cannot be published: {'; '.join(errors)}."
        yield Problem("DNSNotPublished", message, "federate dns status", subject=name, about=about, delay=2 * MINUTE)
    if private := condition_in(record_set, PUBLIC):
        message = f"{name}: {private['message']}."
        yield Problem("PrivateAddress", message, "federate dns status", subject=name, about=about, delay=5 * MINUTE)


def of_certificate(certificate: Object, resource: Resource) -> Iterator[Problem]:
    """Each new attempt has the cause Issuing for a while, so that must not end the incident."""
    if problem := certificate_problem(certificate, resource):
        severity = Severity.INFO if problem.cause == ISSUING else Severity.WARNING
        yield replace(problem, reason="RenewalFailed", subject=str(key_of(certificate)), severity=severity, grace=0.0)
