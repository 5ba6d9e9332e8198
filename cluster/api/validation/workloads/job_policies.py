"""Validation of a Job's Pod failure policy and success policy, and of their index lists."""

from cluster.api.validation.rules import Errors, listed, mapping, named, not_negative, one_of, text
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object
from cluster.machinery.repetitions import with_repetitions

_ACTIONS = ("Count", "FailIndex", "FailJob", "Ignore")
_OPERATORS, _STATES = ("In", "NotIn"), ("False", "True", "Unknown")
_MAX_RULES, _MAX_EXIT_CODES, _MAX_CONDITIONS, _MAX_INDEXES = 20, 255, 20, 64 * 1024


def _check_enum(path: str, value: str, supported: tuple[str, ...]) -> Errors:
    """Validate an enum. The error for a missing value lists the valid values."""
    if value:
        return one_of(path, value, supported)
    return [field_errors.required(path, "valid values: [" + " ".join(f'"{name}"' for name in supported) + "]")]


def validate_failure_policy(path: str, policy: Object, spec: Object) -> Errors:
    rules, template = listed(policy, "rules"), mapping(mapping(spec, "template"), "spec")
    errors: Errors = []
    if len(rules) > _MAX_RULES:
        errors.append(field_errors.too_many(f"{path}.rules", len(rules), _MAX_RULES))
    containers = {
        text(container, "name") for key in ("containers", "initContainers") for container in listed(template, key)
    }
    for index, rule in enumerate(rules):
        field_path, action = f"{path}.rules[{index}]", text(rule, "action")
        codes, conditions = rule.get("onExitCodes"), listed(rule, "onPodConditions")
        if action == "FailIndex" and spec.get("backoffLimitPerIndex") is None:
            detail = "requires the backoffLimitPerIndex to be set"
            errors.append(field_errors.invalid(f"{field_path}.action", action, detail))
        errors += _check_enum(f"{field_path}.action", action, _ACTIONS)
        if codes is not None:
            errors += _check_exit_codes(f"{field_path}.onExitCodes", codes, containers)
        if conditions:
            errors += _check_conditions(f"{field_path}.onPodConditions", conditions)
        if (codes is None) != (not conditions):
            continue
        detail = (
            "specifying one of OnExitCodes and OnPodConditions is required"
            if codes is None
            else "specifying both OnExitCodes and OnPodConditions is not supported"
        )
        errors.append(field_errors.invalid(field_path, field_errors.OMITTED, detail))
    return errors


def _check_conditions(path: str, patterns: list[Object]) -> Errors:
    errors: Errors = []
    if len(patterns) > _MAX_CONDITIONS:
        errors.append(field_errors.too_many(path, len(patterns), _MAX_CONDITIONS))
    for index, pattern in enumerate(patterns):
        errors += named(f"{path}[{index}].type", text(pattern, "type"), names.qualified_name)
        errors += _check_enum(f"{path}[{index}].status", text(pattern, "status"), _STATES)
    return errors


def _check_exit_codes(path: str, codes: Object, containers: set[str]) -> Errors:
    operator, values, container = text(codes, "operator"), listed(codes, "values"), codes.get("containerName")
    errors = _check_enum(f"{path}.operator", operator, _OPERATORS)
    if container is not None and container not in containers:
        detail = "must be one of the container or initContainer names in the pod template"
        errors.append(field_errors.invalid(f"{path}.containerName", container, detail))
    if not values:
        errors.append(field_errors.invalid(f"{path}.values", codes.get("values"), "at least one value is required"))
    elif len(values) > _MAX_EXIT_CODES:
        errors.append(field_errors.too_many(f"{path}.values", len(values), _MAX_EXIT_CODES))
    for index, value, is_repeated in with_repetitions(values):
        if operator == "In" and value == 0:
            detail = "must not be 0 for the In operator"
            errors.append(field_errors.invalid(f"{path}.values[{index}]", value, detail))
        if is_repeated:
            errors.append(field_errors.duplicate(f"{path}.values[{index}]", value))
    if values != sorted(values):
        errors.append(field_errors.invalid(f"{path}.values", values, "must be ordered"))
    return errors


def validate_success_policy(path: str, policy: Object, completions: int | None) -> Errors:
    rules, most = listed(policy, "rules"), completions or 0
    errors: Errors = []
    if not rules:
        detail = "at least one rules must be specified when the successPolicy is specified"
        errors.append(field_errors.required(f"{path}.rules", detail))
    if len(rules) > _MAX_RULES:
        errors.append(field_errors.too_many(f"{path}.rules", len(rules), _MAX_RULES))
    for index, rule in enumerate(rules):
        errors += _check_success_rule(f"{path}.rules[{index}]", rule, most)
    return errors


def _check_success_rule(path: str, rule: Object, completions: int) -> Errors:
    count, indexes, total = rule.get("succeededCount"), rule.get("succeededIndexes"), 0
    errors: Errors = []
    if count is None and indexes is None:
        detail = "at least one of succeededCount or succeededIndexes must be specified"
        errors.append(field_errors.required(path, detail))
    if indexes is not None:
        field_path = f"{path}.succeededIndexes"
        if len(indexes) > _MAX_INDEXES:
            errors.append(field_errors.too_long(field_path, _MAX_INDEXES))
        try:
            total = sum(last - first + 1 for first, last in parse_indexes(indexes, completions))
        except ValueError as error:
            errors.append(field_errors.invalid(field_path, indexes, f"error parsing succeededIndexes: {error}"))
    if count is None:
        return errors
    field_path = f"{path}.succeededCount"
    errors += not_negative(field_path, count)
    if count > completions:
        detail = f"must be less than or equal to {completions} (the number of specified completions)"
        errors.append(field_errors.invalid(field_path, count, detail))
    if indexes is not None and count > total:
        detail = (
            f"must be less than or equal to {total} (the number of indexes in the specified succeededIndexes field)"
        )
        errors.append(field_errors.invalid(field_path, count, detail))
    return errors


def parse_indexes(literal: str, completions: int) -> list[tuple[int, int]]:
    """Parse `1,3-5` into intervals. Raises ValueError with upstream's message."""
    intervals: list[tuple[int, int]] = []
    for part in literal.split(",") if literal else ():
        ends = part.split("-")
        if len(ends) > 2:
            raise ValueError(
                f"the fragment {field_errors.quoted(part)} violates the requirement that an index interval can have "
                "at most two parts separated by '-'"
            )
        first, last = _index(ends[0], completions), _index(ends[-1], completions)
        if len(ends) == 2 and first >= last:
            raise ValueError(f"non-increasing order, previous: {first}, current: {last}")
        if intervals and intervals[-1][1] >= first:
            raise ValueError(f"non-increasing order, previous: {intervals[-1][1]}, current: {first}")
        intervals.append((first, last))
    return intervals


def _index(literal: str, completions: int) -> int:
    if not literal.isascii() or not literal.isdigit():
        raise ValueError(f"cannot convert string to integer for index: {field_errors.quoted(literal)}")
    if int(literal) >= completions:
        raise ValueError(f"too large index: {field_errors.quoted(literal)}")
    return int(literal)
