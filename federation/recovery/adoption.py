"""Computes the template that the members' copies were rendered from, and names what is uncertain in it. Pure."""

from collections.abc import Sequence
from dataclasses import dataclass

from cluster.machinery.objects import Object, copy_object
from federation.placement.kind_rules import Path
from federation.placement.rendering.render import carried_annotations
from federation.placement.rollout.revisions import DEPLOYMENT
from federation.placement.status.conditions import number
from federation.placement.tenancy.quota_shares import is_federation_wide
from federation.placement.workloads import JOB, QUOTA, is_finished
from federation.recovery import limits, originals, shares
from federation.recovery.compare import Comparison
from federation.recovery.content import DRILL, comparable, differs, is_failover_schedule, merged
from federation.recovery.originals import ABSENT, Location, Original
from federation.recovery.preferences import preferred_clusters


@dataclass(frozen=True, slots=True)
class Adoption:
    template: Object
    is_agreed: bool
    """False if the members contradict each other and none is preferred. The template is then one of their versions."""
    uncertain: Sequence[str]
    """The fields whose values are guesses."""


def adoption_of(comparison: Comparison, prefer: Sequence[str] = ()) -> Adoption:
    """
    Return a template that reproduces all copies. `prefer` has the values of `--prefer`.

    A cluster that is preferred for this object decides. One that is preferred for all settles contradictions.
    """
    own, general = (
        [name for name in names if name in comparison.copies]
        for names in preferred_clusters(prefer, comparison.ref, comparison.resource)
    )
    sources = sorted(comparison.copies, key=lambda name: (len(comparison.originals[name].hidden), name))
    fitting = (
        (name, candidate)
        for name in sources
        for candidate in [template_from(comparison, name, as_explained=True)]
        if not any(differs(*comparison.explained_pair(candidate, at)) for at in comparison.copies)
    )
    agreed = None if own else next(fitting, None)
    source = agreed[0] if agreed is not None else [*own, *general, *sources][0]
    template = agreed[1] if agreed is not None else template_from(comparison, source)
    hidden = _hidden_in(comparison, template, source)
    template, totals = with_totals(comparison, with_carried_annotations(comparison, template))
    template, uncertain_limits = with_limits(comparison, template)
    uncertain = sorted(set(map(originals.field_name, [*hidden, *totals, *uncertain_limits])))
    return Adoption(template, bool(agreed or own or general), uncertain)


def template_from(comparison: Comparison, cluster: str, *, as_explained: bool = False) -> Object:
    """Return the template that one member's copy was rendered from, without regard to its shares."""
    if comparison.template is None:
        return _lost_template(comparison, cluster)
    pair = (comparison.explained_pair if as_explained else comparison.pair)(comparison.template, cluster)
    if not differs(*pair):
        return comparison.template
    rendered, live = (comparison.without_overrides(obj, cluster) for obj in pair)
    for location in live.hidden:
        if (value := originals.at(rendered.obj, location)) is not ABSENT:
            originals.put(live.obj, location, value)
    result = merged(originals.expanded(comparison.template, live.documents), rendered.obj, live.obj)
    return originals.collapsed(result, live.documents, comparison.template)


def _lost_template(comparison: Comparison, cluster: str) -> Object:
    original = comparison.originals[cluster]
    template = copy_object(original.obj)
    for location in original.hidden:
        if (other := _revealing(comparison, location)) is not None:
            plain = originals.collapsed(other.obj, other.documents)
            originals.put(template, location, originals.at(originals.expanded(plain, original.documents), location))
    template = comparable(originals.collapsed(template, original.documents))
    if "initialReplicas" in comparison.entries[cluster]:
        counts = [{"replicas": entry.get("initialReplicas") or 0} for entry in comparison.parts]
        return shares.with_totals(template, comparison.paths, counts)
    return template


def _revealing(comparison: Comparison, location: Location) -> Original | None:
    return next((original for original in comparison.originals.values() if not original.hides(location)), None)


def _hidden_in(comparison: Comparison, template: Object, source: str) -> list[Location]:
    """Return the fields of a template from this member for which nothing but an override's value is known."""
    original = comparison.originals[source]
    if comparison.template is None:
        hidden = [location for location in original.hidden if _revealing(comparison, location) is None]
        return [*hidden, DRILL] if is_failover_schedule(comparison.applied[source]) else hidden
    stored, adopted = (originals.expanded(obj, original.documents) for obj in (comparison.template, template))
    return [
        location
        for location in original.hidden
        if originals.at(stored, location) != originals.at(adopted, location) == originals.at(original.obj, location)
    ]


def with_carried_annotations(comparison: Comparison, template: Object) -> Object:
    """Add the instructions that copies carry. None is removed, because copies by earlier releases have none."""
    carried = {
        key: value for applied in comparison.applied.values() for key, value in carried_annotations(applied).items()
    }
    annotations = {**(template["metadata"].get("annotations") or {}), **carried}
    return {**template, "metadata": {**template["metadata"], "annotations": annotations}} if carried else template


def with_totals(comparison: Comparison, template: Object) -> tuple[Object, list[Path]]:
    """Return the template with the sums of the shares, and the paths of those that are uncertain."""
    counted, kind = shares.counted_paths(template, comparison.paths), comparison.ref[:2]
    entries = comparison.parts
    if not comparison.is_summed:  # copies by earlier releases do not say whether a quota was divided
        is_unsure = kind == QUOTA and comparison.template is None and not carried_annotations(template)
        return template, [shares.HARD] if is_unsure and len(entries) > 1 else []
    if comparison.template is not None and comparison.running == comparison.recorded:
        return template, []
    if comparison.template is not None and kind == JOB:  # the shares of a Job do not add up once a part has finished
        return template, [counted["replicas"]]
    totals, uncertain = shares.with_totals(template, comparison.paths, entries), set(comparison.counted[1])
    if comparison.template is None and shares.has_least_minimums(entries):
        uncertain.add("minReplicas")
    if kind == JOB and len(entries) > 1 and any(map(is_finished, comparison.copies.values())):
        uncertain.add("replicas")
    if kind == DEPLOYMENT and len(entries) > 1 and any(map(_lacks_pods, comparison.copies.values())):
        uncertain.add("replicas")  # replicas that move run in two members until they are available in the new one
    if comparison.running.keys() - comparison.copies.keys():  # members that were not read may have other shares now
        uncertain.update(name for name in counted if any(name in entry for entry in entries))
    lowered: list[Path] = []
    if comparison.template is not None and kind == QUOTA and is_federation_wide(template):
        totals, lowered = shares.without_lowered_limits(totals, comparison.template)
    return totals, [*(counted[name] for name in uncertain), *lowered]


def _lacks_pods(deployment: Object) -> bool:
    return bool(number(deployment.get("status"), "unavailableReplicas"))


def with_limits(comparison: Comparison, template: Object) -> tuple[Object, list[Path]]:
    if len(comparison.entries) < 2 or comparison.follows_data or not limits.limit_paths(template):
        return template, []
    copies = {name: original.obj for name, original in comparison.originals.items()}
    overridden = [
        path
        for path in limits.limit_paths(template)
        if any(original.hides(path) for original in comparison.originals.values())
    ]
    plain = {name: obj for name, obj in copies.items() if not any(map(comparison.originals[name].hides, overridden))}
    if not plain:
        return template, overridden if comparison.template is None else []
    failures = limits.failures_of(comparison.copies)
    return limits.with_users_limits(
        template, plain, comparison.entries, is_stored=comparison.template is not None, failures=failures
    )
