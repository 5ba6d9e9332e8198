"""
Applies a StatefulSet's persistentVolumeClaimRetentionPolicy to the whole federation. Pure.

A member cannot tell a move of replicas from a scale-down or a deletion. Its copy therefore retains all claims, an
annotation records the user's policy, and the federation deletes claims when the user scales down or deletes.
"""

import json
import re

from cluster.machinery.objects import Object

POLICY_FIELD = "persistentVolumeClaimRetentionPolicy"
POLICY = "federation.hanse.io/claim-retention"
"""Annotation on a copy, as JSON: the user's policy, and the template's ordinals at the time of the write."""
DELETE, RETAIN = "Delete", "Retain"


def has_claims(obj: Object) -> bool:
    is_set = obj.get("kind") == "StatefulSet" and obj.get("apiVersion") == "apps/v1"
    return is_set and bool((obj.get("spec") or {}).get("volumeClaimTemplates"))


def ordinals_of(stateful_set: Object) -> range:
    spec = stateful_set["spec"]
    start = (spec.get("ordinals") or {}).get("start") or 0
    return range(start, start + spec.get("replicas", 1))


def with_claims_retained(rendered: Object, template: Object) -> Object:
    """Return the copy with a policy that deletes nothing. Only the member's own autoscaler keeps `whenScaled`."""
    policy = rendered["spec"].get(POLICY_FIELD) or {} if has_claims(rendered) else {}
    if DELETE not in policy.values():
        return rendered
    spec, metadata, all_ordinals = rendered["spec"], rendered["metadata"], ordinals_of(template)
    safe = {"whenDeleted": RETAIN, "whenScaled": RETAIN if "replicas" in spec else policy.get("whenScaled", RETAIN)}
    recorded = json.dumps({**policy, "ordinals": [all_ordinals.start, all_ordinals.stop]}, sort_keys=True)
    annotations = {**(metadata.get("annotations") or {}), POLICY: recorded}
    return {**rendered, "metadata": {**metadata, "annotations": annotations}, "spec": {**spec, POLICY_FIELD: safe}}


def recorded_policy(copy: Object) -> Object:
    """Return the content of a copy's annotation, or nothing if it is missing or invalid."""
    try:
        policy = json.loads((copy["metadata"].get("annotations") or {}).get(POLICY) or "{}")
    except ValueError:
        return {}
    return policy if isinstance(policy, dict) else {}


def users_policy(copy: Object) -> Object:
    """Return the policy that `with_claims_retained` replaced, or nothing."""
    return {name: value for name, value in recorded_policy(copy).items() if name != "ordinals"}


def scaled_away(copy: Object, template: Object) -> set[int]:
    """Return the copy's ordinals whose claims must be deleted, because the user has scaled the template down."""
    recorded = recorded_policy(copy)
    if not recorded.get("whenScaled") == (template["spec"].get(POLICY_FIELD) or {}).get("whenScaled") == DELETE:
        return set()
    match recorded.get("ordinals"):
        case [int(start), int(stop)]:
            return {
                ordinal
                for ordinal in ordinals_of(copy)
                if start <= ordinal < stop and ordinal not in ordinals_of(template)
            }
        case _:
            return set()


def ordinal_of_claim(claim: Object, stateful_set: Object) -> int | None:
    """Return the ordinal that the StatefulSet's controller created the claim for, or None if it is another claim."""
    spec, metadata = stateful_set["spec"], claim["metadata"]
    selected = (spec.get("selector") or {}).get("matchLabels") or {}
    if not selected.items() <= (metadata.get("labels") or {}).items():
        return None
    for template in spec.get("volumeClaimTemplates") or ():
        prefix = re.escape(f"{template['metadata']['name']}-{stateful_set['metadata']['name']}-")
        if match := re.fullmatch(f"{prefix}([0-9]+)", metadata["name"]):
            return int(match[1])
    return None
