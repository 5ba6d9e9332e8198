"""
Lint the JavaScript of the web pages and their tests with Deno's linter: `python -m tests.lint_javascript`.

Deno does not know the globals that only browsers have, so reports about those in BROWSER_GLOBALS are dropped.
"""

import json
import os
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import deno

from tests.structure import PACKAGES

ROOT = Path(__file__).parents[1]
BROWSER_GLOBALS = frozenset(
    {
        "DocumentFragment",
        "Node",
        "NodeFilter",
        "OffscreenCanvas",
        "ResizeObserver",
        "document",
        "getComputedStyle",
        "getSelection",
        "history",
    }
)
EXTRA_RULES = "no-undef,eqeqeq,no-eval,no-throw-literal,no-self-compare,no-sparse-arrays"
"""Rules in addition to Deno's recommended ones."""
DISABLED_RULES = "no-control-regex"
"""The terminal and the log viewer parse escape sequences."""


def lint(files: Sequence[Path]) -> list[str]:
    """Return one `file:line: message` for each problem."""
    rules = [f"--rules-include={EXTRA_RULES}", f"--rules-exclude={DISABLED_RULES}"]
    argv = [deno.find_deno_bin(), "lint", "--no-config", "--json", *rules, *map(str, files)]
    done = subprocess.run(argv, env={**os.environ, "DENO_NO_UPDATE_CHECK": "1"}, capture_output=True, text=True)
    if not done.stdout:
        return [f"deno lint exited with code {done.returncode}: {done.stderr}"]
    report = json.loads(done.stdout)
    allowed = {f"{name} is not defined" for name in BROWSER_GLOBALS}
    return [f"{error['file_path']}: {error['message']}" for error in report["errors"]] + [
        f"{diagnostic['filename'].removeprefix('file://')}:{diagnostic['range']['start']['line']}: "
        f"{diagnostic['message']} ({diagnostic['code']})"
        for diagnostic in report["diagnostics"]
        if diagnostic["message"] not in allowed
    ]


def main() -> int:
    problems = lint(sorted(path for folder in (*PACKAGES, "tests") for path in (ROOT / folder).rglob("*.js")))
    for problem in problems:
        print(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
