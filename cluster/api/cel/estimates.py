"""
Static worst-case cost estimates for CEL expressions, from the syntax tree and the schema's size limits.

Source: github.com/google/cel-go, checker/cost.go; k8s.io/apiserver, pkg/cel/library/cost.go (EstimateCallCost);
k8s.io/apiextensions-apiserver, pkg/apiserver/schema/cel/compilation.go.
"""

import math
from dataclasses import dataclass

from cluster.api.cel.costs import AUTHORIZATION_CHECK, PER_CHARACTER, PER_PATTERN_CHARACTER
from cluster.api.cel.interpreter import LIST_COST, MAP_COST, STRUCT_COST
from cluster.api.cel.schema_types import unescaped
from cluster.api.cel.sizes import UNBOUNDED, UNKNOWN, Sized, product, total
from cluster.api.cel.syntax import Call, Comprehension, Const, Ident, ListNode, Node, Select, StructNode

RULE_LIMIT = 10_000_000
"""The cost limit for one rule, summed over all values that it applies to."""
SCHEMA_LIMIT = 100_000_000
"""The cost limit for all rules of one schema."""

_ADVICE = (
    "(try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are "
    "declared)"
)
_TEXT_RESULTS = frozenset({"lowerAscii", "upperAscii", "substring", "trim"})
_TRAVERSALS = frozenset(
    {
        "lowerAscii",
        "upperAscii",
        "substring",
        "trim",
        "url",
        "cidr",
        "ip",
        "isIP",
        "isCIDR",
        "quantity",
        "isQuantity",
        "semver",
        "isSemver",
    }
)
"""Upstream does not count isURL, and published CRDs rely on that."""
_LIST_WALKS = frozenset({"isSorted", "sum", "min", "max", "indexOf", "lastIndexOf"})
_COMPARISONS = frozenset({"_==_", "_!=_", "_<_", "_<=_", "_>_", "_>=_"})


def exceeded(subject: str, cost: int, limit: int) -> str:
    """Return the error message for a cost that exceeds its limit."""
    factor = cost / limit
    shown = "more than 100x" if factor > 100 else f"{factor:.6f}x" if factor < 1.5 else f"{factor:.1f}x"
    return f"{subject} exceeds budget by factor of {shown} {_ADVICE}"


@dataclass(frozen=True, slots=True)
class _Estimate:
    cost: int
    value: Sized


def max_cost(root: Node, variables: dict[str, Sized]) -> int:
    """Return the maximum cost of an expression, given the size bounds of its variables."""
    return _node(root, variables).cost


def _node(node: Node, scope: dict[str, Sized]) -> _Estimate:
    match node:
        case Const(value=value):
            textual = isinstance(value, (str, bytes))
            return _Estimate(0, Sized(len(value) if textual else 1, textual=textual))
        case Ident(name=name):
            return _Estimate(1, scope.get(name, UNKNOWN))
        case Select():
            operand = _node(node.operand, scope)
            if node.test_only:
                return _Estimate(operand.cost, Sized())
            return _Estimate(total(operand.cost, 1), operand.value.field(unescaped(node.field)))
        case ListNode(elements=elements):
            estimates = [_node(element, scope) for element in elements]
            inner = _largest([estimate.value for estimate in estimates])
            return _Estimate(
                total(LIST_COST, *(estimate.cost for estimate in estimates)), Sized(len(estimates), element=inner)
            )
        case StructNode():
            return _struct(node, scope)
        case Comprehension():
            return _comprehension(node, scope)
        case Call():
            return _call(node, scope)


def _struct(node: StructNode, scope: dict[str, Sized]) -> _Estimate:
    cost = STRUCT_COST if node.name else MAP_COST
    values = []
    for entry in node.entries:
        value = _node(entry.value, scope)
        values.append(value.value)
        cost = total(cost, value.cost, 0 if isinstance(entry.key, str) else _node(entry.key, scope).cost)
    return _Estimate(cost, Sized(len(values), element=_largest(values)))


def _largest(values: list[Sized]) -> Sized:
    return max(values, key=lambda value: value.size, default=Sized())


def _comprehension(node: Comprehension, scope: dict[str, Sized]) -> _Estimate:
    source, init = _node(node.range, scope), _node(node.init, scope)
    inner = {**scope, node.accu: init.value}
    over_keys = source.value.keys if not node.iter_var2 else None
    inner[node.iter_var] = over_keys or source.value.item()
    if node.iter_var2:
        inner[node.iter_var] = source.value.keys or Sized()
        inner[node.iter_var2] = source.value.item()
    condition, step = _node(node.condition, inner), _node(node.step, inner)
    # A macro's result has at most one entry per input element.
    built = isinstance(node.init, (ListNode, StructNode))
    value = Sized(source.value.size, element=step.value.element or step.value.item()) if built else step.value
    result = _node(node.result, {**scope, node.accu: value})
    loops = product(source.value.size, total(condition.cost, step.cost))
    return _Estimate(total(source.cost, init.cost, loops, result.cost), result.value)


def _call(node: Call, scope: dict[str, Sized]) -> _Estimate:
    nodes = ([node.target] if node.target is not None else []) + list(node.args)
    estimates = [_node(operand, scope) for operand in nodes]
    values, costs = [estimate.value for estimate in estimates], [estimate.cost for estimate in estimates]
    match node.function:
        case "_&&_" | "_||_" | "@not_strictly_false":
            return _Estimate(total(*costs), Sized())
        case "_?_:_":
            return _Estimate(total(costs[0], max(costs[1:])), _largest(values[1:]))
        case "_[_]" | "_[?_]":
            return _Estimate(total(1, *costs), _indexed_size(values[0], nodes[1]))
        case "_?._":
            return _Estimate(total(1, *costs), _indexed_size(values[0], nodes[1]))
        case "value" | "orValue" | "or" | "optional.of" | "optional.ofNonZeroValue" | "dyn":
            return _Estimate(total(1, *costs), _largest(values))
        case _:
            own, value = _function(node.function, values)
            return _Estimate(total(own, *costs), value)


def _indexed_size(container: Sized, key: Node) -> Sized:
    if isinstance(key, Const) and isinstance(key.value, str):
        return container.field(unescaped(key.value))
    return container.item()


def _string_cost(size: int, factor: float = PER_CHARACTER) -> int:
    return UNBOUNDED if size >= UNBOUNDED else math.ceil(size * factor)


def _function(name: str, values: list[Sized]) -> tuple[int, Sized]:
    """Return the cost of a call, excluding its arguments, and the bounds of its result."""
    first = values[0] if values else Sized()
    second = values[1] if len(values) > 1 else Sized()
    if name in _COMPARISONS:
        return max(_string_cost(min(first.size, second.size)), 1), Sized()
    if name in _TRAVERSALS:
        return _string_cost(first.size), Sized(first.size, textual=True) if name in _TEXT_RESULTS else Sized()
    if name in _LIST_WALKS and not first.textual:
        inner = first.item()
        element_cost = total(1, _string_cost(inner.size) if inner.textual else 0)
        return product(first.size, element_cost), inner if name in ("min", "max", "sum") else Sized()
    match name:
        case "_+_":
            return max(_string_cost(total(first.size, second.size)), 1), _concatenated_size(first, second)
        case "@in":
            return second.size if second.keys is None else 1, Sized()
        case "startsWith" | "endsWith":
            return _string_cost(second.size), Sized()
        case "contains":
            return product(_string_cost(first.size), _string_cost(second.size)), Sized()
        case "matches" | "find" | "findAll":
            cost = product(_string_cost(total(first.size, 1)), _string_cost(second.size, PER_PATTERN_CHARACTER))
            return cost, _pattern_result(name, first)
        case "indexOf" | "lastIndexOf":
            return _string_cost(first.size), Sized()
        case "replace":
            grown = product(total(first.size, 1), max(values[2].size if len(values) > 2 else 1, 1))
            return _string_cost(first.size, 2 * PER_CHARACTER), Sized(total(grown, first.size), textual=True)
        case "split":
            cost = _string_cost(first.size, 2 * PER_CHARACTER)
            return cost, Sized(first.size, element=Sized(first.size, textual=True))
        case "join":
            size = product(first.size, total(first.item().size, second.size))
            return _string_cost(size), Sized(size, textual=True)
        case "sets.contains" | "sets.equivalent" | "sets.intersects":
            return total(product(first.size, second.size), 1), Sized()
        case "format" | "strings.quote":
            return _string_cost(first.size), Sized(UNBOUNDED, textual=True)
        case "check":
            return AUTHORIZATION_CHECK, Sized()
        case "string" | "charAt":
            return 1, Sized(UNBOUNDED, textual=True)  # upstream has no bound here, even for a number
        case "bytes":
            return _string_cost(first.size), Sized(product(first.size, 4), textual=True)
        case _:
            return 1, Sized()


def _concatenated_size(first: Sized, second: Sized) -> Sized:
    size = total(first.size, second.size)
    if first.textual or second.textual:
        return Sized(size, textual=True)
    if first.element is None and second.element is None and not first.schema and not second.schema:
        return Sized() if max(first.size, second.size) <= 1 else Sized(size)
    return Sized(size, element=_largest([first.item(), second.item()]) if first.size else second.item())


def _pattern_result(name: str, text: Sized) -> Sized:
    if name == "findAll":
        return Sized(text.size, element=Sized(text.size, textual=True))
    return Sized(text.size, textual=True) if name == "find" else Sized()
