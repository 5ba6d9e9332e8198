"""
Defaults and validates a Service's IP families from its other fields and the cluster's IP families.

Source: k8s.io/kubernetes, pkg/registry/core/service/storage/alloc.go (initIPFamilyFields).
"""

from collections.abc import Sequence

from cluster.api.validation.networking.cluster_addresses import check_cluster_addresses
from cluster.machinery import field_errors
from cluster.machinery.field_errors import FieldError
from cluster.machinery.objects import Object
from cluster.net.families import family_of

_POLICY = "spec.ipFamilyPolicy"


def init_ip_families(spec: Object, before: Object | None, own: Sequence[str]) -> list[FieldError]:
    """Set `ipFamilyPolicy` and `ipFamilies`. `before` is the old spec; `own` lists the cluster's IP families."""
    if spec.get("type") == "ExternalName" or _is_unchanged_prefer_dual_stack(spec, before):
        return []
    headless = spec.get("clusterIP") == "None"
    if spec.get("ipFamilyPolicy") is None:
        spec["ipFamilyPolicy"] = (before or {}).get("ipFamilyPolicy") or (
            "RequireDualStack" if headless and not spec.get("selector") else "SingleStack"
        )
    known = (before or {}).get("clusterIPs") or ()
    errors = check_cluster_addresses(spec, known, headless=(spec.get("clusterIPs") or ()) == ["None"])
    if errors:
        return errors
    errors = [*(_apply_policy_change(spec, before) if before is not None else []), *_check_policy(spec)]
    errors += _infer_families(spec, own)
    if errors:
        return errors
    policy, families = spec["ipFamilyPolicy"], list(spec.get("ipFamilies") or ())
    if headless and not spec.get("selector"):
        families = families or [own[0]]
        spec["ipFamilies"] = families if policy == "SingleStack" else _both_families(families)
        return []
    if policy == "RequireDualStack" and len(own) < 2:
        errors.append(field_errors.invalid(_POLICY, policy, "this cluster is not configured for dual-stack services"))
    errors += [
        field_errors.invalid(f"spec.ipFamilies[{index}]", family, "not configured on this cluster")
        for index, family in enumerate(families)
        if family not in own
    ]
    if not errors:
        families = families or [own[0]]
        spec["ipFamilies"] = families if policy == "SingleStack" or len(own) < 2 else _both_families(families)
    return errors


def _both_families(families: list[str]) -> list[str]:
    return families if len(families) > 1 else [*families, "IPv6" if families[0] == "IPv4" else "IPv4"]


def _is_unchanged_prefer_dual_stack(spec: Object, before: Object | None) -> bool:
    """Return whether a PreferDualStack Service is unchanged. It gains or loses an IP family only on request."""
    if before is None or spec.get("ipFamilyPolicy") != "PreferDualStack" or spec.get("type") != before.get("type"):
        return False
    if before.get("ipFamilyPolicy") not in (None, "PreferDualStack"):
        return False
    return same_addresses(spec, before) and _same_families(spec, before)


def same_addresses(spec: Object, before: Object) -> bool:
    same_primary = (spec.get("clusterIP") or "") == (before.get("clusterIP") or "")
    return same_primary and (spec.get("clusterIPs") or []) == (before.get("clusterIPs") or [])


def _same_families(spec: Object, before: Object) -> bool:
    return bool((spec.get("ipFamilies") or []) == (before.get("ipFamilies") or []))


def _apply_policy_change(spec: Object, before: Object) -> list[FieldError]:
    policy = spec["ipFamilyPolicy"]
    errors: list[FieldError] = []
    pairs = (("clusterIPs", "cluster IP"), ("ipFamilies", "IP family"))
    for key, name in pairs:
        now, previous = spec.get(key) or [], before.get(key) or []
        if policy == "SingleStack":
            if now == previous and len(now) > 1:
                spec[key] = now[:1]
        elif now and len(now) < len(previous) and now == previous[: len(now)]:
            text = f"must be 'SingleStack' to release the secondary {name}"
            errors.append(field_errors.invalid(_POLICY, policy, text))
    return errors


def _check_policy(spec: Object) -> list[FieldError]:
    if spec["ipFamilyPolicy"] != "SingleStack":
        return []
    text = "must be 'RequireDualStack' or 'PreferDualStack' when multiple {} are specified"
    pairs = (("clusterIPs", "cluster IPs"), ("ipFamilies", "IP families"))
    return [
        field_errors.invalid(_POLICY, "SingleStack", text.format(name))
        for key, name in pairs
        if len(spec.get(key) or ()) == 2
    ]


def _infer_families(spec: Object, own: Sequence[str]) -> list[FieldError]:
    families, addresses = list(spec.get("ipFamilies") or ()), spec.get("clusterIPs") or []
    errors: list[FieldError] = []
    for index, address in enumerate(addresses):
        if address == "None":
            break
        family = family_of(address).name
        if index < len(families):
            continue
        if family not in own:
            text = f"{family} is not configured on this cluster"
            errors.append(field_errors.invalid(f"spec.clusterIPs[{index}]", addresses, text))
        else:
            families.append(family)
    if families:
        spec["ipFamilies"] = families
    return errors
