"""Validation of a Service's cluster IPs and IP families, which are mostly immutable."""

from collections.abc import Sequence

from cluster.api.validation.rules import Errors, ip_address, listed, one_of, parsed_ip, text
from cluster.machinery import field_errors
from cluster.machinery.objects import Object
from cluster.machinery.repetitions import with_repetitions

_FIXED = "may not change once set"
_POLICIES = ("PreferDualStack", "RequireDualStack", "SingleStack")


def check_cluster_addresses(spec: Object, known: Sequence[str], *, headless: bool) -> Errors:
    """Validate the cluster IPs. Addresses in `known` are existing values and skip strict format validation."""
    first, addresses, path = text(spec, "clusterIP"), listed(spec, "clusterIPs"), "spec.clusterIPs"
    families = listed(spec, "ipFamilies")
    errors: Errors = []
    if first and not addresses:
        errors.append(field_errors.required(path))
    elif first and addresses[0] != first:
        errors.append(field_errors.invalid(path, addresses, "first value must match `clusterIP`"))
    elif addresses and not first:
        errors.append(field_errors.invalid(path, addresses, "must be empty when `clusterIP` is not specified"))
    for index, family, is_repeated in with_repetitions(families):
        errors += one_of(f"spec.ipFamilies[{index}]", family, ("IPv4", "IPv6"))
        if is_repeated:
            errors.append(field_errors.duplicate(f"spec.ipFamilies[{index}]", family))
    if (policy := spec.get("ipFamilyPolicy")) is not None:
        errors += one_of("spec.ipFamilyPolicy", policy, _POLICIES)
    faults: Errors = []
    existing = set(known)
    for index, address in enumerate(addresses):
        if index == 0 and address == "None":
            if len(addresses) > 1:
                faults.append(field_errors.invalid(path, addresses, "'None' must be the first and only value"))
        elif address not in existing:
            faults += ip_address(f"{path}[{index}]", address)
    errors += faults
    if len(addresses) > 2:
        errors.append(field_errors.invalid(path, addresses, "may only hold up to 2 values"))
    return errors if faults else errors + _check_families(addresses, families, headless=headless)


def _check_families(addresses: Sequence[str], families: Sequence[str], *, headless: bool) -> Errors:
    versions = [parsed.version if (parsed := parsed_ip(address)) else 4 for address in addresses]
    errors: Errors = []
    if len(addresses) > 1 and len(set(versions)) < 2:
        detail = "may specify no more than one IP for each IP family"
        errors.append(field_errors.invalid("spec.clusterIPs", list(addresses), detail))
    if headless:
        return errors
    for index, (address, version, family) in enumerate(zip(addresses, versions, families, strict=False)):
        if family in ("IPv4", "IPv6") and family != f"IPv{version}":
            detail = f"expected an {family} value as indicated by `ipFamilies[{index}]`"
            errors.append(field_errors.invalid(f"spec.clusterIPs[{index}]", address, detail))
    return errors


def check_changed_addresses(new: Object, old: Object) -> Errors:
    """Require an unchanged primary address and family. A secondary one may be added or removed."""
    if "ExternalName" in (new.get("type"), old.get("type")):
        return []
    before, after = listed(old, "clusterIPs"), listed(new, "clusterIPs")
    was_headless, is_headless = before == ["None"], after == ["None"]
    errors = (
        [] if was_headless and is_headless else _check_changed("clusterIPs", "clusterIP", before, after, after, new)
    )
    if was_headless or is_headless:
        return errors
    families, wanted = listed(old, "ipFamilies"), listed(new, "ipFamilies")
    return errors + _check_changed("ipFamilies", "ipFamily", families, wanted, after, new)


def _check_changed(
    key: str, kind_name: str, before: list[str], after: list[str], addresses: list[str], spec: Object
) -> Errors:
    path = f"spec.{key}"
    if len(before) == len(after):
        return [
            field_errors.invalid(f"{path}[{index if kind_name == 'clusterIP' else 0}]", after, _FIXED)
            for index, value in enumerate(before)
            if value != after[index]
        ]
    errors: Errors = []
    if len(before) > len(after) and not addresses:
        errors.append(field_errors.invalid(f"{path}[0]", after or None, f"primary {kind_name} can not be unset"))
    if before and after and after[0] != before[0]:
        errors.append(field_errors.invalid(f"{path}[0]", addresses, _FIXED))
    if len(before) > len(after) == 1 and spec.get("ipFamilyPolicy") != "SingleStack":
        detail = f"must be set to 'SingleStack' when releasing the secondary {kind_name}"
        errors.append(field_errors.invalid("spec.ipFamilyPolicy", spec.get("ipFamilyPolicy"), detail))
    return errors
