"""
CEL environments: the available variables and functions, and the compilation of expressions.

Google's C++ engine parses and type-checks. It takes 10 MB, so it is loaded on first use. `interpreter` evaluates,
because the engine does not track costs and cannot be interrupted. Source: k8s.io/apiserver, pkg/cel/environment/base.go
(the libraries and their versions).
"""

import functools
import re
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from cluster.api.cel import authorizer, costs, jsonpatch, lists, measures, named_formats, network, operators, strings
from cluster.api.cel.interpreter import Frame, Interpreter, Meter, Step
from cluster.api.cel.syntax import Checked, Node, read_checked, read_parsed
from cluster.api.cel.values import CelError, CompileError, EvaluationError
from cluster.machinery.memo import KIB, MIB, Memo, memoized, size_of

LIBRARIES = (strings, lists, network, measures, named_formats, authorizer, jsonpatch)
OPAQUE = ("net.IP", "net.CIDR", "kubernetes.URL", "kubernetes.Quantity", "kubernetes.Semver")
"""Types that expressions can compare with: `type(x) == net.IP`."""
_CONFIGURATION = """
name: kubernetes
extensions:
- name: sets
- name: two-var-comprehensions
stdlib:
  exclude_functions:
  - name: string
"""
"""`string` is excluded and redeclared with all overloads, because the engine's own functions cannot be extended."""
_ENGINE_LOCK = threading.Lock()
"""Threads compile too, and the engine initializes itself lazily."""
_DECLARATION = re.compile(r"(?P<name>[^()]+)\((?P<params>[^()]*)\) (?P<result>.+)")
_RECEIVER = re.compile(r"(?P<type>string|list<.*>|(?:kubernetes|net)\..*)\.(?P<name>\w+)")
_NAMED = {"bool": "BOOL", "int": "INT", "uint": "UINT", "double": "DOUBLE", "string": "STRING", "bytes": "BYTES",
          "dyn": "DYN", "duration": "DURATION", "timestamp": "TIMESTAMP",
          "null_type": "NULL", "type": "TYPE"}  # fmt: skip
_NO_FIELD = re.compile(r"undefined field '([^']*)' not found in struct '[^']*'")
_APPLIED_TO = re.compile(r"applied to '[^']*'")
_UNDECLARED = re.compile(
    r"<input>:(?P<line>\d+):(?P<column>\d+): undeclared reference to '(?P<name>\w+)\.[^']*'"
    r"(?P<rest>[^\n]*\n \| [^\n]*\n \| )\.*\^"
)
_LONGEST_EXPRESSION = 100_000


@dataclass(frozen=True)
class Program:
    """A compiled expression."""

    expression: str
    result: str
    """The name of its type: `bool`, `list(string)`, `dyn`, `Object` …"""
    checked: Checked
    _run: Step
    limit = costs.PER_CALL_LIMIT

    @property
    def size(self) -> int:
        """An estimate of the bytes that the program takes."""
        return KIB + 2 * len(self.expression) + 800 * len(self.checked.positions)

    def evaluate(
        self, variables: Frame, limit: int = costs.PER_CALL_LIMIT, deadline: float | None = None
    ) -> tuple[Any, int]:
        """
        Return the result and its cost. `deadline` is a `time.thread_time()` value.

        Raises:
            CelError: Evaluation failed. The message matches upstream.
            NeedsDecision: An authorization decision is missing.
        """
        meter = Meter(min(limit, costs.PER_CALL_LIMIT), deadline)
        try:
            return self._run(variables, meter), meter.used
        except RecursionError:
            raise EvaluationError("the values are nested too deeply") from None


@dataclass(frozen=True, slots=True)
class Environment:
    """The declarations available to expressions. Create it once and reuse it."""

    variables: tuple[tuple[str, str], ...]
    """Variable names and their types, `dyn` if unknown."""
    messages: Any = None
    """A descriptor pool with the types of schemas, see `schema_types`."""
    structs: Mapping[str, str] = field(default_factory=dict, compare=False, hash=False)
    binds: bool = False
    """Whether `cel.bind` is available. Kubernetes enables it only for device selectors."""
    size: int = field(default=0, compare=False)
    """An estimate of the bytes that `messages` takes."""
    messages_id: int = 0
    """Identifies `messages`, so that a remembered program does not keep the pool alive."""

    def compile(self, expression: str) -> Program:
        """Compile an expression. Raises CompileError."""
        key = (self.variables, self.messages_id, self.binds, expression)
        program = _programs.get(key)
        if program is None:
            program = _compile(self, expression)
            _programs.put(key, program, program.size + size_of(key))
        return program


_programs: Memo[tuple[object, ...], Program] = Memo("cel_programs", 32 * MIB, entry_limit=16 * MIB)


def dynamic(*names: str, **typed: str) -> Environment:
    """Return an environment with the `dyn` variables `names` and the typed variables `typed`."""
    return Environment((*((name, "dyn") for name in names), *typed.items()))


def _compile(environment: Environment, expression: str) -> Program:
    if len(expression) > _LONGEST_EXPRESSION:
        raise CompileError(
            f"expression code point size exceeds limit: size: {len(expression)}, limit {_LONGEST_EXPRESSION}"
        )
    try:
        with _ENGINE_LOCK:
            compiled = _engine(environment).compile(expression)
    except RuntimeError as error:
        text = engine_text(str(error))
        raise CompileError(text if expression else text.replace("<input>:1:1:", "<input>:1:0:", 1)) from None
    try:
        checked = read_checked(compiled.serialize())
        run = Interpreter(functions(), environment.structs).build(checked.root)
    except CelError as error:
        raise CompileError(f"ERROR: <input>:1:1: {error}") from None
    except RecursionError:
        raise CompileError("ERROR: <input>:1:1: the expression is nested too deeply; shorten it") from None
    return Program(expression, shown_type(compiled.return_type().name()), checked, run)


def parse(expression: str) -> Node:
    """Parse an expression without type checking. Raises CompileError."""
    try:
        with _ENGINE_LOCK:
            compiled = _engine(dynamic()).compile(expression, disable_check=True)
    except RuntimeError as error:
        raise CompileError(engine_text(str(error))) from None
    try:
        return read_parsed(compiled.serialize())
    except RecursionError:
        raise CompileError("ERROR: <input>:1:1: the expression is nested too deeply; shorten it") from None


def engine_text(text: str) -> str:
    """Convert an error message of the engine to upstream's format."""
    detail = text.removeprefix("INVALID_ARGUMENT: ").removesuffix(" [INVALID_ARGUMENT]")
    detail = _APPLIED_TO.sub(lambda types: types.group().replace("null_type", "null"), detail)
    return _UNDECLARED.sub(_point_at_name, _NO_FIELD.sub(r"undefined field '\1'", detail))


def _point_at_name(match: re.Match[str]) -> str:
    """Move the error position to the start of the undeclared name. The engine points at the dot after it."""
    line, column, name, rest = match["line"], int(match["column"]), match["name"], match["rest"]
    start = column - len(name) if column > len(name) else column
    caret = "." * (start - 1) + "^"
    return f"<input>:{line}:{start}: undeclared reference to '{name}'{rest}{caret}"


_SHOWN = {
    "DYN": "dyn",
    "NULL": "null_type",
    "TIMESTAMP": "google.protobuf.Timestamp",
    "DURATION": "google.protobuf.Duration",
}


def shown_type(name: str) -> str:
    """`LIST<STRING>` -> `list(string)`."""
    text = re.sub(r"\b[A-Z]+\b", lambda match: _SHOWN.get(match.group(), match.group().lower()), name)
    return text.replace("<", "(").replace(">", ")")


@functools.cache
def functions() -> Mapping[str, Callable[..., Any]]:
    by_name = dict(operators.FUNCTIONS)
    for library in LIBRARIES:
        by_name.update(library.FUNCTIONS)
    return by_name


@memoized("cel_engines", 16 * MIB, entry_limit=8 * MIB, size=lambda _, environment: 400 * KIB + environment.size)
def _engine(environment: Environment) -> Any:
    from cel_expr_python import cel
    from cel_expr_python.ext import ext_optional

    more = "- name: bindings\n" if environment.binds else ""
    config = cel.NewEnvConfigFromYaml(_CONFIGURATION.replace("stdlib:", f"{more}stdlib:"))
    return cel.NewEnv(
        descriptor_pool=environment.messages,
        config=config,
        variables={
            **dict.fromkeys(OPAQUE, cel.Type.DYN),  # the engine cannot declare the type of an opaque type
            **{name: _type(kind) for name, kind in environment.variables},
        },
        extensions=[ext_optional.ExtOptional()],
        functions=_declared(),
    )


@functools.cache
def _declared() -> list[Any]:
    from cel_expr_python import cel

    overloads: dict[str, list[Any]] = {}
    for library in LIBRARIES:
        for line in filter(None, library.DECLARED.splitlines()):
            match = _DECLARATION.fullmatch(line)
            if match is None:
                raise AssertionError(f"invalid declaration: {line}")
            name, params = match["name"], [_type(param) for param in _split(match["params"])]
            receiver = _RECEIVER.fullmatch(name)
            if receiver is not None:
                name = receiver["name"]
                params.insert(0, _type(receiver["type"]))
            known = overloads.setdefault(name, [])
            known.append(
                cel.Overload(
                    f"kubernetes_{name}_{len(known)}",
                    return_type=_type(match["result"]),
                    parameters=params,
                    is_member=receiver is not None,
                )
            )
    return [cel.FunctionDecl(name, declared) for name, declared in overloads.items()]


def _split(text: str) -> list[str]:
    """Split at the commas outside of angle brackets."""
    return [part for part in re.split(r",(?![^<]*>)", text) if part]


def _type(text: str) -> Any:
    from cel_expr_python import cel

    kinds = cel.Type
    if text in _NAMED:
        return getattr(kinds, _NAMED[text])
    if text.startswith("list<"):
        return kinds.List(_type(text[5:-1]))
    if text.startswith("map<"):
        key, value = _split(text[4:-1])
        return kinds.Map(_type(key), _type(value))
    if text.startswith(("kubernetes.", "net.")):
        return kinds.AbstractType(text)
    return kinds(text)
