"""Finds the Pods and the DNS names that belong to the objects which follow a BackupSchedule. Pure."""

import re
from collections.abc import Callable, Iterable, Sequence

from cluster.data.kinds import SESSION
from cluster.data.leases.fences import Fence
from cluster.machinery.labels import Selector, selector_of
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import BadRequest
from federation.api.records.placed_data import PlacedData
from federation.applications.fencing.grants import Grant
from federation.dns.probes.targets import Probe
from federation.dns.routes import path_rules
from federation.placement.rollout.traffic import pod_selectors
from federation.placement.volumes.patterns import as_pattern, claims_of, is_opaque, owner_of
from federation.placement.workloads import pod_template


def followed_schedule(placement: Object) -> str:
    return str((placement["spec"].get("follows") or {}).get("schedule") or "")


def fence_for(grant: Grant, schedule: Object, followers: Sequence[Object], state: PlacedData) -> Fence:
    """Return the fence. The Pods of backups and restores are exempt: a cluster needs them to save its last writes."""
    claims = {*state.claims, *(name for template in followers for name in claims_of(template))}
    # An operator that is cut off from the federation can still add claims.
    claims.update(["*"] if state.has_only_own_claims else map(as_pattern, state.found_claims))
    return Fence(
        namespace=grant.namespace,
        name=grant.name,
        term=grant.term,
        selectors=tuple(sorted({selector for template in followers if (selector := pod_selector(template))})),
        claims=tuple(sorted(name[:-1] + "[0-9]*" if name.endswith("-*") else name for name in claims)),
        owners=tuple(sorted({*state.pod_owners, *map(str, map(owner_of, filter(_may_have_pods, followers)))})),
        exempt_label=SESSION,
        repository=schedule["spec"]["repository"]["url"],
        secret_name=schedule["spec"]["repository"].get("secretName") or "",
    )


def _may_have_pods(template: Object) -> bool:
    return is_opaque(template) or pod_template(template) is not None


def pod_selector(template: Object) -> str:
    """Return a selector of the workload's Pods, or an empty string."""
    if template["kind"] == "CronJob":  # other Pods may have its labels, so the nodes know its Pods by their owners
        return ""
    selector, labels = (template.get("spec") or {}).get("selector"), _pod_labels(template)
    try:
        is_structured = labels and isinstance(selector, dict) and selector.keys() & {"matchLabels", "matchExpressions"}
        if is_structured:
            return str(selector_of(selector))
        text = str(Selector.from_labels(labels))
        return text and str(Selector.parse(text))
    except (BadRequest, ValueError, TypeError, AttributeError):
        return ""  # a custom kind gives these fields another meaning


def serves(named: Object, followers: Iterable[Object], service: Callable[[str], Object | None]) -> bool:
    """Return whether a Service, Ingress or HTTPRoute is one of the objects, or leads to their Pods."""
    selectors = pod_selectors(named, service)
    return any(
        template["metadata"]["uid"] == named["metadata"]["uid"]
        or any(selector.items() <= _pod_labels(template).items() for selector in selectors)
        for template in followers
    )


def probe_of_workloads(
    probe: Probe, route: Object, workloads: Sequence[Object], service: Callable[[str], Object | None]
) -> Probe | None:
    """
    Return the probe of an Ingress or HTTPRoute with a path that leads only to these workloads, if it has one.

    A front end that answers at `/` says nothing about a store at `/records`. The probe's own path is preferred.
    """
    rules = path_rules(route, probe.host)
    # A controller may read any other character as a part of a regular expression.
    for path in (probe.path or "/", *(rule.path for rule in rules if re.fullmatch(r"[\w/.~-]+", rule.path))):
        backends = next((rule.services for rule in rules if rule.matches(path.partition("?")[0])), ())
        if backends and all(found and serves(found, workloads, service) for found in map(service, backends)):
            return probe._replace(path=path)
    return None


def _pod_labels(template: Object) -> dict[str, str]:
    found: object = template
    job = ("spec", "jobTemplate") if template["kind"] == "CronJob" else ()
    for field in (*job, "spec", "template", "metadata", "labels"):
        found = found.get(field) if isinstance(found, dict) else None
    return found if isinstance(found, dict) else {}
