"""
Compiles a policy's criteria and expressions, once per generation of the policy.

Source: k8s.io/apiserver, pkg/admission/plugin/policy/validating/plugin.go (compilePolicy) and mutating/compilation.go;
pkg/admission/plugin/cel/composition.go for variables.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from cluster.api.cel.environment import Program
from cluster.api.cel.interpreter import Lazy, LazyFields
from cluster.api.cel.policy_compiler import PolicyCompiler
from cluster.api.cel.values import CelError, CompileError, CostExceededError, EvaluationError
from cluster.apiserver.admission.policies.criteria import Criteria
from cluster.apiserver.matching.evaluation import Evaluation
from cluster.apiserver.matching.match_conditions import MatchConditions
from cluster.machinery.memo import MIB, Memo
from cluster.machinery.objects import Object


@dataclass(frozen=True, slots=True)
class Expression:
    """A CEL expression with its compiled program or its compile error."""

    text: str
    program: Program | None = None
    compile_error: str = ""

    def value(self, evaluation: Evaluation, variables: dict[str, Any]) -> Any:
        """Evaluate the expression. Raises CelError."""
        if self.program is None:
            raise CelError(f"compilation error: {self.compile_error}")
        return evaluation.value(self.program, variables, self.text)


@dataclass(frozen=True, slots=True)
class Variable:
    name: str
    expression: Expression


@dataclass(frozen=True, slots=True)
class Validation:
    expression: Expression
    message: str
    message_expression: Expression | None
    reason: str


@dataclass(frozen=True, slots=True)
class Mutation:
    patch_type: str
    """ApplyConfiguration or JSONPatch."""
    expression: Expression


@dataclass(frozen=True, slots=True)
class Policy:
    """A compiled validating or mutating policy. The fields of the other kind are empty."""

    name: str
    fails: bool
    """Whether the failure policy is Fail."""
    criteria: Criteria
    conditions: MatchConditions
    variables: tuple[Variable, ...]
    validations: tuple[Validation, ...]
    annotations: tuple[tuple[str, Expression], ...]
    mutations: tuple[Mutation, ...]
    reinvoke: bool
    param_kind: Object | None

    def scope(self, evaluation: Evaluation, variables: dict[str, Any]) -> dict[str, Any]:
        """Return the request's variables plus the policy's own, which are evaluated on first use."""
        if not self.variables:
            return variables
        composed = LazyFields()
        scope = {**variables, "variables": composed}
        for variable in self.variables:
            composed[variable.name] = Lazy(_once(variable, evaluation, scope))
        return scope


def _once(variable: Variable, evaluation: Evaluation, variables: dict[str, Any]) -> Callable[[], Any]:
    failure: EvaluationError | None = None

    def make() -> Any:
        nonlocal failure
        if failure is not None:
            raise failure
        program = variable.expression.program
        if program is None:
            message = f'composited variable "{variable.name}" fails to compile: {variable.expression.compile_error}'
            raise EvaluationError(message)
        try:
            return evaluation.spend(program, variables)
        except CostExceededError:
            raise
        except CelError as error:
            failure = EvaluationError(f'composited variable "{variable.name}" fails to evaluate: {error}')
            raise failure from None

    return make


class Programs:
    """A cache of compiled policies, keyed by UID and version. A generation can repeat after etcd is restored."""

    def __init__(self) -> None:
        self._cache: Memo[tuple[object, ...], Policy] = Memo("admission_policies", 64 * MIB, entry_limit=32 * MIB)

    def of(self, policy: Object) -> Policy:
        metadata = policy["metadata"]
        key = metadata.get("uid"), metadata.get("generation"), metadata.get("resourceVersion")
        return self._cache.use(key) or self._cache.put(key, compile_policy(policy))


def compile_policy(policy: Object) -> Policy:
    spec = policy["spec"]
    params = spec.get("paramKind") is not None
    failure = spec.get("failurePolicy") or "Fail"
    compiler = PolicyCompiler(params=params, composed=bool(spec.get("variables")))
    variables = []
    for declaration in spec.get("variables") or ():
        variables.append(Variable(str(declaration["name"]), _expression(compiler, declaration["expression"])))
        compiler.declare(declaration["name"], declaration["expression"])
    return Policy(
        name=policy["metadata"]["name"],
        fails=failure != "Ignore",
        criteria=Criteria.of(spec.get("matchConstraints") or {}),
        conditions=MatchConditions(spec.get("matchConditions") or (), failure, params=params),
        variables=tuple(variables),
        validations=tuple(_validation(validation, compiler) for validation in spec.get("validations") or ()),
        annotations=tuple(
            (annotation["key"], _expression(compiler, annotation["valueExpression"]))
            for annotation in spec.get("auditAnnotations") or ()
        ),
        mutations=tuple(_mutation(mutation, compiler) for mutation in spec.get("mutations") or ()),
        reinvoke=spec.get("reinvocationPolicy") == "IfNeeded",
        param_kind=spec.get("paramKind"),
    )


def _validation(validation: Object, compiler: PolicyCompiler) -> Validation:
    message_expression = validation.get("messageExpression")
    return Validation(
        _expression(compiler, validation["expression"]),
        validation.get("message") or "",
        _expression(compiler, message_expression, authorizer=False) if message_expression else None,
        validation.get("reason") or "Invalid",
    )


def _mutation(mutation: Object, compiler: PolicyCompiler) -> Mutation:
    kind = mutation.get("patchType") or ""
    body = mutation.get("applyConfiguration" if kind == "ApplyConfiguration" else "jsonPatch") or {}
    text = str(body.get("expression") or "")
    return Mutation(kind, _compile_expression(text, lambda: compiler.mutation(text, kind)))


def _expression(compiler: PolicyCompiler, text: str, *, authorizer: bool = True) -> Expression:
    return _compile_expression(text, lambda: compiler.environment(text, authorizer=authorizer).compile(text))


def _compile_expression(text: str, compile_text: Callable[[], Program]) -> Expression:
    try:
        return Expression(text, compile_text())
    except CompileError as error:
        return Expression(text, compile_error=str(error))
