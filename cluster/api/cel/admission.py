"""
CEL environments for admission: matchConditions, policies, policy variables and mutations.

Source: k8s.io/apiserver, pkg/admission/plugin/cel/compile.go; pkg/cel/mutation.
"""

import re
from collections.abc import Iterator, Mapping

from cluster.api.cel.environment import Environment, Program, parse
from cluster.api.cel.schema_types import SchemaTypes
from cluster.api.cel.syntax import Call, Comprehension, ListNode, Node, Select, StructNode
from cluster.api.cel.values import CompileError
from cluster.machinery.memo import MIB, memoized

AUTHORIZER = "kubernetes.authorization.Authorizer"
Variables = tuple[tuple[str, str], ...]
"""Names and types, in the form of `schema_types`."""
_KIND = {"group": "string", "version": "string", "kind": "string"}
_RESOURCE = {"group": "string", "version": "string", "resource": "string"}
_USER = {"username": "string", "uid": "string", "groups": "list<string>", "extra": "map<string,list<string>>"}
_REQUEST = {
    "kind": "Kind", "resource": "Resource", "subResource": "string", "requestKind": "Kind",
    "requestResource": "Resource", "requestSubResource": "string", "name": "string", "namespace": "string",
    "operation": "string", "userInfo": "UserInfo", "dryRun": "bool", "options": "dyn",
}  # fmt: skip
_NAMESPACE_META = {
    "name": "string", "generateName": "string", "namespace": "string", "labels": "map<string,string>",
    "annotations": "map<string,string>", "UID": "string", "creationTimestamp": "timestamp",
    "deletionGracePeriodSeconds": "int", "deletionTimestamp": "timestamp", "generation": "int",
    "resourceVersion": "string", "finalizers": "list<string>",
}  # fmt: skip
_STRINGS_AND_TYPES = re.compile(
    r"""[rRbB]{0,2}(?:"(?:\\.|[^"\\])*"?|'(?:\\.|[^'\\])*'?)|(?<!\w\.)\bObject(?:\.\w+)+(?=\s*\{)"""
)


@memoized("cel_admission_environments", 4 * MIB, entry_limit=MIB, size=lambda compiled, **_: compiled.size)
def environment(
    *,
    params: bool = False,
    authorizer: bool = True,
    variables: Variables = (),
    composed: bool = False,
    structs: tuple[tuple[str, tuple[str, ...]], ...] = (),
    patches: bool = False,
) -> Environment:
    """
    Return the CEL environment for the expressions of an admission configuration.

    Args:
        params: Whether to declare `params`.
        authorizer: Whether to declare `authorizer`.
        variables: The fields of `variables`, with their types.
        composed: Whether to declare `variables`.
        structs: The message types that the expression constructs, with their fields.
        patches: Whether to declare `JSONPatch`.
    """
    return typed_environment(
        SchemaTypes(),
        {},
        params=params,
        authorizer=authorizer,
        variables=variables,
        composed=composed,
        structs=structs,
        patches=patches,
    )


def typed_environment(
    types: SchemaTypes,
    known: Mapping[str, str],
    *,
    params: bool,
    authorizer: bool,
    variables: Variables,
    composed: bool,
    structs: tuple[tuple[str, tuple[str, ...]], ...] = (),
    patches: bool = False,
) -> Environment:
    """As `environment`, with types for some of `object`, `oldObject` and `params`."""
    types.message("Kind", _KIND)
    types.message("Resource", _RESOURCE)
    types.message("UserInfo", _USER)
    types.message("AdmissionRequest", _REQUEST)
    types.message("NamespaceMeta", _NAMESPACE_META)
    types.message("NamespaceSpec", {"finalizers": "list<string>"})
    types.message("NamespaceStatus", {"phase": "string"})
    types.message("Namespace", {"metadata": "NamespaceMeta", "spec": "NamespaceSpec", "status": "NamespaceStatus"})
    names = {"object": "dyn", "oldObject": "dyn", "request": "AdmissionRequest", "namespaceObject": "Namespace"}
    if composed:
        types.message("Variables", dict(variables))
        names["variables"] = "Variables"
    if params:
        names["params"] = "dyn"
    if authorizer:
        names["authorizer"] = AUTHORIZER
        names["authorizer.requestResource"] = "kubernetes.authorization.ResourceCheck"
    shown = {}
    for name, fields in structs:
        if name != "JSONPatch":
            types.message(name, dict.fromkeys(fields, "dyn"))
            shown[name] = name.replace("_", ".") if name.startswith("Object_") else name
    if patches:
        types.message("JSONPatch", {"op": "string", "path": "string", "from": "string", "value": "dyn"})
    names.update((key, kind) for key, kind in known.items() if key in names)
    return types.typed(names, shown)


def compile_mutation(expression: str, wanted: str, *, params: bool, variables: Variables, composed: bool) -> Program:
    """
    Compile a mutation expression, which may construct `Object`, `Object.spec.…` and `JSONPatch`.

    `wanted` is the required result type: `Object` or `list(JSONPatch)`. Raises CompileError.
    """
    # Turn each type name into one identifier of the same length, so that positions in errors stay correct.
    text = _STRINGS_AND_TYPES.sub(_as_identifier, expression)
    try:
        structs = _constructed_types(text)
        known = environment(
            params=params, variables=variables, composed=composed, structs=structs, patches=wanted != "Object"
        )
        program = known.compile(text)
    except CompileError as error:
        raise CompileError(re.sub(r"\bObject_\w+", lambda match: match.group().replace("_", "."), str(error))) from None
    if program.result != wanted and not (wanted.startswith("list") and program.result == "list(dyn)"):
        raise WrongTypeError(f"must evaluate to {wanted} but got {program.result}")
    return program


def _constructed_types(text: str) -> tuple[tuple[str, tuple[str, ...]], ...]:
    """Return the message types that an expression constructs, with the fields it sets."""
    fields_by_type: dict[str, list[str]] = {"Object": []}
    for node in walk(parse(text)):
        if isinstance(node, StructNode) and node.name:
            fields = fields_by_type.setdefault(node.name, [])
            fields += [entry.key for entry in node.entries if isinstance(entry.key, str) and entry.key not in fields]
    structs = tuple(
        (name, tuple(fields)) for name, fields in fields_by_type.items() if name.partition("_")[0] == "Object"
    )
    for name, names in structs:
        if len({field.replace("_", "").lower() for field in names}) < len(names):
            raise CompileError(f"ERROR: <input>:1:1: {name.replace('_', '.')} has fields that differ only in case")
    return structs


_KNOWN = re.compile(r"bool|int|uint|double|string|bytes|dyn|(?:list|map)\(.*\)")
_WELL_KNOWN_TYPES = {"google.protobuf.Timestamp": "timestamp", "google.protobuf.Duration": "duration"}


def declared_type(result: str) -> str:
    """Return the declared type for a variable with this result type, or `dyn` if it cannot be declared."""
    if result in _WELL_KNOWN_TYPES:
        return _WELL_KNOWN_TYPES[result]
    if not _KNOWN.fullmatch(result):
        return "dyn"
    if result.startswith("list("):
        return f"list<{declared_type(result[5:-1])}>"
    if result.startswith("map("):
        key, _, value = result[4:-1].partition(", ")
        return f"map<string,{declared_type(value)}>" if key == "string" else "dyn"
    return result


class WrongTypeError(CompileError):
    """The expression compiles but has the wrong result type."""


def _as_identifier(match: re.Match[str]) -> str:
    text = match.group()
    return text.replace(".", "_") if text.startswith("Object.") else text


def walk(node: Node) -> Iterator[Node]:
    """Yield the node and all its descendants."""
    yield node
    match node:
        case Select(operand=operand):
            yield from walk(operand)
        case Call(target=target, args=args):
            for part in (target, *args):
                if part is not None:
                    yield from walk(part)
        case ListNode(elements=elements):
            for part in elements:
                yield from walk(part)
        case StructNode(entries=entries):
            for entry in entries:
                if not isinstance(entry.key, str):
                    yield from walk(entry.key)
                yield from walk(entry.value)
        case Comprehension():
            for part in (node.range, node.init, node.condition, node.step, node.result):
                yield from walk(part)
        case _:
            return
