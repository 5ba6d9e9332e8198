"""
Validation of admission policies and their bindings, including their CEL expressions.

Source: k8s.io/kubernetes, pkg/apis/admissionregistration/validation. Messages match upstream.
"""

import re
from typing import TYPE_CHECKING

from cluster.api.validation.conditions import validate_conditions
from cluster.api.validation.extension.admission_rules import validate_named_rule
from cluster.api.validation.extension.expressions import validate_expression, validate_match_conditions
from cluster.api.validation.rules import Errors, listed, mapping, one_of, required_name, text
from cluster.api.validation.selectors import validate_selector
from cluster.machinery import field_errors, names
from cluster.machinery.objects import Object
from cluster.machinery.repetitions import with_repetitions

if TYPE_CHECKING:
    from cluster.api.cel.policy_compiler import PolicyCompiler

ANNOTATION_LIMIT = 20
ANNOTATION_EXPRESSION_LIMIT = 5 * 1024
_IDENTIFIER = re.compile(r"[_a-zA-Z][_a-zA-Z0-9]*")
_RESERVED = frozenset(
    {"true", "false", "null", "in", "as", "break", "const", "continue", "else", "for", "function", "if", "import",
     "let", "loop", "package", "namespace", "return", "var", "void", "while"}
)  # fmt: skip
_REASONS = ("Forbidden", "Invalid", "RequestEntityTooLarge")
_CHANGING = ("*", "CONNECT", "CREATE", "UPDATE")
"""The operations that a mutating policy may match."""


def validate_admission_policy(policy: Object) -> Errors:
    """Validate a validating or mutating admission policy."""
    spec = mapping(policy, "spec")
    errors: Errors = []
    if (failure := spec.get("failurePolicy")) is None:
        errors.append(field_errors.required("spec.failurePolicy"))
    else:
        errors += one_of("spec.failurePolicy", failure, ("Fail", "Ignore"))
    params = spec.get("paramKind")
    if params is not None:
        errors += _check_param_kind("spec.paramKind", params)
    constraints = spec.get("matchConstraints")
    if constraints is None:
        errors.append(field_errors.required("spec.matchConstraints"))
    else:
        path = "spec.matchConstraints"
        errors += _check_match_resources(path, constraints)
        if not listed(constraints, "resourceRules"):
            errors.append(field_errors.required(f"{path}.resourceRules"))
        if policy.get("kind") == "MutatingAdmissionPolicy":
            errors += _check_changing(path, constraints)
    errors += validate_match_conditions("spec.matchConditions", spec, params=params is not None)
    compiler = _compiler(spec)
    errors += _check_variables(compiler, spec)
    if policy.get("kind") == "ValidatingAdmissionPolicy":
        return errors + _check_validations(compiler, policy, spec)
    return errors + _check_mutations(compiler, spec)


def _check_param_kind(path: str, kind: Object) -> Errors:
    version, name = text(kind, "apiVersion"), text(kind, "kind")
    errors: Errors = []
    if not version:
        errors.append(field_errors.required(f"{path}.apiVersion"))
    elif version.count("/") > 1:
        errors.append(field_errors.invalid(f"{path}.apiVersion", version, f"unexpected GroupVersion string: {version}"))
    else:
        group, _, short = version.rpartition("/")
        for part, check in ((group, names.dns_subdomain), (short, names.dns_1035_label)):
            if part and (faults := check(part)):
                errors.append(field_errors.invalid(f"{path}.apiVersion", part, ",".join(faults)))
        if not short:
            errors.append(field_errors.invalid(f"{path}.apiVersion", version, "version must be specified"))
    if not name:
        errors.append(field_errors.required(f"{path}.kind"))
    elif faults := names.dns_1035_label(name.lower()):
        detail = "may have mixed case, but should otherwise match: " + ",".join(faults)
        errors.append(field_errors.invalid(f"{path}.kind", name, detail))
    return errors


def _check_match_resources(path: str, resources: Object) -> Errors:
    errors: Errors = []
    if (policy := resources.get("matchPolicy")) is None:
        errors.append(field_errors.required(f"{path}.matchPolicy"))
    else:
        errors += one_of(f"{path}.matchPolicy", policy, ("Equivalent", "Exact"))
    for key in ("namespaceSelector", "objectSelector"):
        if resources.get(key) is None:
            errors.append(field_errors.required(f"{path}.{key}"))
        else:
            errors += validate_selector(f"{path}.{key}", resources[key])
    for key in ("resourceRules", "excludeResourceRules"):
        for index, rule in enumerate(listed(resources, key)):
            errors += validate_named_rule(f"{path}.{key}[{index}]", rule)
    return errors


def _check_changing(path: str, resources: Object) -> Errors:
    return [
        field_errors.not_supported(f"{path}.resourceRules.operations", operation, _CHANGING)
        for rule in listed(resources, "resourceRules")
        for operation in listed(rule, "operations")
        if operation not in _CHANGING
    ]


def _check_variables(compiler: "PolicyCompiler", spec: Object) -> Errors:
    """Validate the variables and declare them in `compiler`. Each may refer to the ones before it."""
    errors: Errors = []
    for index, variable in enumerate(listed(spec, "variables")):
        path, name, expression = f"spec.variables[{index}]", text(variable, "name"), text(variable, "expression")
        if not name.strip():
            errors.append(field_errors.required(f"{path}.name", "name is not specified"))
        elif not _IDENTIFIER.fullmatch(name) or name in _RESERVED:
            errors.append(field_errors.invalid(f"{path}.name", name, "must be a valid CEL identifier"))
        errors += _check_expression(compiler, f"{path}.expression", expression, ())
        if _IDENTIFIER.fullmatch(name) and expression.strip():
            compiler.declare(name, expression)
    return errors


def _check_expression(
    compiler: "PolicyCompiler",
    path: str,
    expression: str,
    wanted: tuple[str, ...],
    *,
    authorizer: bool = True,
    missing: str = "expression is not specified",
) -> Errors:
    if not expression.strip():
        return [field_errors.required(path, missing)]
    return validate_expression(path, expression, compiler.environment(expression, authorizer=authorizer), wanted)


def _compiler(spec: Object) -> "PolicyCompiler":
    from cluster.api.cel.policy_compiler import PolicyCompiler

    # A mutating policy always declares `variables`, even if it has none.
    composed = bool(listed(spec, "variables")) or "mutations" in spec
    return PolicyCompiler(params=spec.get("paramKind") is not None, composed=composed)


def _check_validations(compiler: "PolicyCompiler", policy: Object, spec: Object) -> Errors:
    if not listed(spec, "validations") and not listed(spec, "auditAnnotations"):
        detail = "validations or auditAnnotations must contain at least one item"
        return [field_errors.required(f"spec.{key}", detail) for key in ("validations", "auditAnnotations")]
    errors: Errors = []
    for index, validation in enumerate(listed(spec, "validations")):
        errors += _check_validation(compiler, f"spec.validations[{index}]", validation)
    return errors + _check_annotations(compiler, policy, spec)


def _check_validation(compiler: "PolicyCompiler", path: str, validation: Object) -> Errors:
    errors = _check_expression(compiler, f"{path}.expression", text(validation, "expression"), ("bool",))
    reported = text(validation, "messageExpression")
    if reported and not reported.strip():
        detail = "must be non-empty if specified"
        errors.append(field_errors.invalid(f"{path}.messageExpression", reported, detail))
    elif reported:
        errors += _check_expression(compiler, f"{path}.messageExpression", reported, ("string",), authorizer=False)
    message = text(validation, "message")
    if message and not message.strip():
        detail = "must be non-empty if specified"
        errors.append(field_errors.invalid(f"{path}.message", message, detail))
    elif "\n" in message.strip() or "\r" in message.strip():
        errors.append(field_errors.invalid(f"{path}.message", message, "must not contain line breaks"))
    if (reason := validation.get("reason")) is not None:
        errors += one_of(f"{path}.reason", reason, _REASONS)
    return errors


def _check_annotations(compiler: "PolicyCompiler", policy: Object, spec: Object) -> Errors:
    annotations, owner = listed(spec, "auditAnnotations"), text(mapping(policy, "metadata"), "name")
    errors: Errors = []
    if len(annotations) > ANNOTATION_LIMIT:
        detail = f"must not have more than {ANNOTATION_LIMIT} auditAnnotations"
        errors.append(field_errors.invalid("spec.auditAnnotations", annotations, detail))
    seen: set[str] = set()
    for index, annotation in enumerate(annotations):
        path, key = f"spec.auditAnnotations[{index}]", text(annotation, "key")
        if owner:
            qualified = f"{owner}/{key}"
            errors += [
                field_errors.invalid(f"{path}.key", qualified, error) for error in names.qualified_name(qualified)
            ]
        else:
            errors.append(field_errors.invalid(f"{path}.key", key, "requires metadata.name be non-empty"))
        expression, location = text(annotation, "valueExpression"), f"{path}.valueExpression"
        if len(expression.strip().encode()) > ANNOTATION_EXPRESSION_LIMIT:
            detail = f"must not exceed {ANNOTATION_EXPRESSION_LIMIT} bytes in length"
            errors.append(field_errors.required(location, detail))
        else:
            errors += _check_expression(
                compiler, location, expression, ("string", "null_type"), missing="valueExpression is not specified"
            )
        if key in seen:
            errors.append(field_errors.duplicate(f"{path}.key", key))
        seen.add(key)
    return errors


def _check_mutations(compiler: "PolicyCompiler", spec: Object) -> Errors:
    errors: Errors = []
    if not listed(spec, "mutations"):
        errors.append(field_errors.required("spec.mutations", "mutations must contain at least one item"))
    for index, mutation in enumerate(listed(spec, "mutations")):
        errors += _check_mutation(compiler, f"spec.mutations[{index}]", mutation)
    if (policy := spec.get("reinvocationPolicy")) is not None:
        errors += one_of("spec.reinvocationPolicy", policy, ("IfNeeded", "Never"))
    else:
        errors.append(field_errors.required("spec.reinvocationPolicy"))
    return errors


def _check_mutation(compiler: "PolicyCompiler", path: str, mutation: Object) -> Errors:
    kind = text(mutation, "patchType")
    if not kind:
        return [field_errors.required(f"{path}.patchType")]
    if kind not in ("ApplyConfiguration", "JSONPatch"):
        return one_of(f"{path}.patchType", kind, ("ApplyConfiguration", "JSONPatch"))
    own, other = ("jsonPatch", "applyConfiguration") if kind == "JSONPatch" else ("applyConfiguration", "jsonPatch")
    errors: Errors = []
    if mutation.get(own) is None:
        errors.append(field_errors.required(f"{path}.{own}", f"must be specified when patchType is {kind}"))
    else:
        expression = text(mapping(mutation, own), "expression").strip()
        errors += _check_patch(compiler, f"{path}.{own}.expression", expression, kind)
    if mutation.get(other) is not None:
        detail = f"must not be specified when patchType is {kind}"
        errors.append(field_errors.invalid(f"{path}.{other}", f"{{{other}}}", detail))
    return errors


def _check_patch(compiler: "PolicyCompiler", path: str, expression: str, kind: str) -> Errors:
    if not expression:
        return [field_errors.required(path)]
    from cluster.api.cel import admission
    from cluster.api.cel.values import CompileError

    try:
        compiler.mutation(expression, kind)
    except admission.WrongTypeError as error:
        return [field_errors.invalid(path, expression, str(error))]
    except CompileError as error:
        return [field_errors.invalid(path, expression, f"compilation failed: {error}")]
    return []


def validate_admission_binding(binding: Object) -> Errors:
    spec = mapping(binding, "spec")
    errors = required_name("spec.policyName", text(spec, "policyName"), names.dns_subdomain)
    if (reference := spec.get("paramRef")) is not None:
        errors += _check_param_reference("spec.paramRef", reference)
    if (resources := spec.get("matchResources")) is not None:
        errors += _check_match_resources("spec.matchResources", resources)
        if binding.get("kind") == "MutatingAdmissionPolicyBinding":
            errors += _check_changing("spec.matchResources", resources)
    if binding.get("kind") == "ValidatingAdmissionPolicyBinding":
        errors += _check_actions("spec.validationActions", listed(spec, "validationActions"))
    return errors


def _check_param_reference(path: str, reference: Object) -> Errors:
    name, selector = text(reference, "name"), reference.get("selector")
    errors = [field_errors.invalid(f"{path}.name", name, error) for error in names.path_segment(name)] if name else []
    exclusive = "name and selector are mutually exclusive"
    if name and selector is not None:
        errors.append(field_errors.forbidden(f"{path}.name", exclusive))
    if selector is not None:
        errors += validate_selector(f"{path}.selector", selector)
        if name:
            errors.append(field_errors.forbidden(f"{path}.selector", exclusive))
    elif not name:
        errors.append(field_errors.required(path, "one of name or selector must be specified"))
    action = text(reference, "parameterNotFoundAction")
    location = f"{path}.parameterNotFoundAction"
    return errors + (one_of(location, action, ("Deny", "Allow")) if action else [field_errors.required(location)])


def _check_actions(path: str, actions: list[str]) -> Errors:
    errors: Errors = []
    for index, action, is_repeated in with_repetitions(actions):
        errors += one_of(f"{path}[{index}]", action, ("Audit", "Deny", "Warn"))
        if is_repeated:
            errors.append(field_errors.duplicate(f"{path}[{index}]", action))
    if {"Deny", "Warn"} <= set(actions):
        detail = (
            "must not contain both Deny and Warn (repeating the same validation failure information in the API "
            "response and headers serves no purpose)"
        )
        errors.append(field_errors.invalid(path, actions, detail))
    if not actions:
        errors.append(field_errors.required(path, "at least one validation action is required"))
    return errors


def validate_policy_status(new: Object, old: Object) -> Errors:
    """Validate a policy's type checking results and conditions."""
    status = mapping(new, "status")
    errors: Errors = []
    for index, warning in enumerate(listed(mapping(status, "typeChecking"), "expressionWarnings")):
        path = f"status.typeChecking.expressionWarnings[{index}]"
        if not text(warning, "warning"):
            errors.append(field_errors.required(f"{path}.warning"))
        if not text(warning, "fieldRef"):
            errors.append(field_errors.required(f"{path}.fieldRef"))
    return errors + validate_conditions("status.conditions", status)
