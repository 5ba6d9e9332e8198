"""Completes the rollouts in the Placements of Hanse 0.1.0, so that no stage starts again and no Pod restarts."""

from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_if_served
from cluster.machinery.objects import Object, key_of
from federation.api.refs import ref_of_template
from federation.api.resources import CLUSTER_PLACEMENTS, PLACEMENTS
from federation.placement.record import record_of
from federation.placement.rollout.requests import requests_of
from federation.placement.rollout.revisions import digest_of
from federation.placement.rollout.strategies import strategy_of
from federation.placement.workloads import STATEFUL_SET
from federation.upgrades.reading import templates_of


async def convert_rollouts(federation: ApiClient) -> None:
    placements = list(filter(_may_be_old, await list_if_served(federation, PLACEMENTS, CLUSTER_PLACEMENTS)))
    templates = await templates_of(federation, placements)
    for placement in placements:
        template = templates.get(ref_of_template(placement))
        if template is not None and (fields := missing_fields(placement, template)):
            namespace, name = key_of(placement)
            resource = PLACEMENTS if namespace else CLUSTER_PLACEMENTS
            await federation.patch(resource, name, {"spec": {"rollout": fields}}, namespace=namespace)


def _may_be_old(placement: Object) -> bool:
    record = record_of(placement)
    if (rollout := record.rollout) is None:
        return ref_of_template(placement)[:2] == STATEFUL_SET
    has_no_patches = bool(record.overrides_hash) and all(entry.overrides is None for entry in rollout.clusters)
    return has_no_patches or (bool(rollout.stages) and not rollout.attempt)


def missing_fields(placement: Object, template: Object) -> Object:
    """Return the fields that the Placement's `spec.rollout` lacks. Pure."""
    record, strategy = record_of(placement), strategy_of(template)
    if (rollout := record.rollout) is None:  # each cluster has the whole partition
        return {"inheritedGeneration": record.generation} if strategy.has_ordinals and record.clusters else {}
    fields, retry = {}, requests_of(template).retry
    if rollout.stages and not rollout.attempt:
        fields["attempt"] = digest_of(rollout.target, retry)
    if (
        record.overrides_hash not in ("", rollout.inherited_overrides)
        and not strategy.replaces_pods
        and all(entry.overrides is None for entry in rollout.clusters)
        and rollout.cause.startswith(digest_of(rollout.target, "", strategy.partition, retry))  # without the overrides
    ):
        fields["inheritedOverrides"] = record.overrides_hash
    return fields
