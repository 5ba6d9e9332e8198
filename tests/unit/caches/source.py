"""Finds the caches in the source code: those that use `Memo`, and tables that look like a cache without it."""

import ast
import functools
import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from cluster.machinery import memo

ROOT = Path(__file__).parents[3]
_PACKAGES = ("cluster", "federation")
_TABLES = {"dict", "set", "defaultdict", "OrderedDict", "Counter"}
_ADDING = {"setdefault", "add", "update"}
_REMOVING = {"pop", "discard", "remove", "difference_update", "intersection_update"}


_MAY_HAVE_A_TABLE = re.compile(
    r"cache\b.*\n *(async )?def |^( +self\.)?\w+(: .*)? = (\{\}|\w*(set|[dD]ict|Counter)\b)|default_factory=",
    re.MULTILINE,
)
_DECLARATION = re.compile(r'\b(?:Memo|memoized)\(\s*("(\w+)",\s+(\d+) \* ([KM]IB)\b)?')


@functools.cache
def _sources() -> dict[str, str]:
    paths = [path for package in _PACKAGES for path in sorted((ROOT / package).rglob("*.py"))]
    sources = {str(path.relative_to(ROOT)): path.read_text() for path in paths if "generated" not in path.parts}
    del sources["cluster/machinery/memo.py"]
    return sources


def _last_name(node: ast.AST) -> str:
    """Return `c` for `c`, `a.b.c`, `c[T]` and `c()`."""
    while isinstance(node, ast.Call | ast.Subscript):
        node = node.func if isinstance(node, ast.Call) else node.value
    return getattr(node, "attr", None) or getattr(node, "id", None) or getattr(node, "name", "")


@functools.cache
def declared() -> dict[str, int]:
    """Return the capacity of each memo by its name. The capacity must be written as `N * KIB` or `N * MIB`."""
    capacities = {}
    for path, text in _sources().items():
        for is_literal, name, number, unit in _DECLARATION.findall(text):
            assert is_literal, f"{path}: the name and the capacity of a memo must be literals"
            assert name not in capacities, f"{path}: the name {name} is already used"
            capacities[name] = int(number) * getattr(memo, unit)
    return capacities


def outside_the_mechanism() -> set[str]:
    """Return `PATH::NAME` of each function with a cache of functools, and of each table that can only grow."""
    return {
        f"{path}::{name}"
        for path, text in _sources().items()
        if _MAY_HAVE_A_TABLE.search(text)
        for name in suspects(ast.parse(text))
    }


def suspects(module: ast.Module) -> Iterator[str]:
    definitions = list(module.body)
    for node in definitions:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            has_key = node.args.args or node.args.kwonlyargs or node.args.vararg
            if has_key and {"cache", "lru_cache"} & set(map(_last_name, node.decorator_list)):
                yield node.name
        elif isinstance(node, ast.ClassDef):
            definitions += node.body
            inside = [line for method in node.body if _last_name(method) == "__init__" for line in method.body]
            tables = {f"self.{name}" for name in _tables(node.body)}
            tables |= {name for name in _tables(inside) if name.startswith("self.")}
            yield from (node.name + name.removeprefix("self") for name in _unbounded(tables, node))
    yield from _unbounded(set(_tables(module.body)), module)


def _name_of(node: ast.AST) -> str:
    """Return `a` or `a.b`, or an empty string for any other expression."""
    if isinstance(node, ast.Attribute) and isinstance(node.value, ast.Name):
        return f"{node.value.id}.{node.attr}"
    return node.id if isinstance(node, ast.Name) else ""


def _tables(statements: list[ast.AST]) -> Iterator[str]:
    """Yield the names to which these statements assign an empty dictionary or set."""
    for statement in statements:
        if isinstance(statement, ast.Assign | ast.AnnAssign) and (value := statement.value) is not None:
            if isinstance(value, ast.Call) and _last_name(value) == "field":
                value = next((word.value for word in value.keywords if word.arg == "default_factory"), value)
            if (isinstance(value, ast.Dict) and not value.keys) or _last_name(value) in _TABLES:
                yield from map(_name_of, getattr(statement, "targets", None) or [statement.target])


def _unbounded(tables: set[str], scope: ast.ClassDef | ast.Module) -> Iterator[str]:
    """Yield the tables that get entries, and either never lose one by its key or are evicted by their number."""
    if not tables:
        return
    uses = defaultdict(set)
    for statement in scope.body:
        if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            for node in ast.walk(statement) if statement.name != "__init__" else ():
                for table, use in _uses(node):
                    uses[_name_of(table)].add(use)
    for table in tables:
        if {"add", "look up"} <= uses[table] and ("remove" not in uses[table] or {"limit", "evict"} <= uses[table]):
            yield table


def _uses(node: ast.AST) -> Iterator[tuple[ast.AST, str]]:
    match node:
        case ast.AugAssign(target=ast.Subscript(value=table)):
            yield table, "look up"
        case ast.Subscript(value=table, ctx=context):
            yield table, {ast.Store: "add", ast.Del: "remove", ast.Load: "look up"}[type(context)]
        case ast.Call(func=ast.Attribute(value=table, attr=method)):
            if method in _ADDING:
                yield table, "add"
            if method in ("get", "setdefault"):
                yield table, "look up"
        case ast.Attribute(value=table, attr=method) if method in _REMOVING:
            yield table, "remove"
        case ast.Attribute(value=table, attr="clear" | "popitem") | ast.Call(func=ast.Name(id="iter"), args=[table]):
            yield table, "evict"
        case ast.For(iter=ast.Tuple(elts=tables)):
            yield from ((table, "remove") for table in tables)  # several tables are cleaned up together
        case ast.Compare(left=ast.Call(func=ast.Name(id="len"), args=[table]), ops=[ast.Gt() | ast.GtE()]):
            yield table, "limit"
        case ast.Compare(ops=[ast.In() | ast.NotIn()], comparators=[table]):
            yield table, "look up"
        case ast.Assign(targets=[table], value=ast.DictComp() | ast.SetComp() | ast.Name()):
            yield table, "remove"  # it is rebuilt from what still exists
        case ast.AugAssign(target=table, op=ast.BitOr()):
            yield table, "add"
        case ast.AugAssign(target=table, op=ast.Sub() | ast.BitAnd()):
            yield table, "remove"
