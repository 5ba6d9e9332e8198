"""The apiserver's process entry point: parses the arguments, runs the server and returns the exit code."""

import argparse
import gc
import logging
import sys
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

import uvloop

from cluster.api import versions
from cluster.apiserver.flags import options
from cluster.process import open_files
from cluster.process.environment import collect_garbage_rarely
from cluster.process.logging_setup import log_to_stderr

if TYPE_CHECKING:
    from cluster.apiserver.profile import Profile
    from cluster.apiserver.worker_processes.worker import Assignment

_LOG_FORMAT = "%(asctime)s %(levelname)s %(name)s: %(message)s"


def run(
    arguments: Sequence[str],
    program: str = "kube-apiserver",
    profile: "Callable[[options.Options], Profile] | None" = None,
    profile_flags: argparse.ArgumentParser | None = None,
) -> int:
    """
    Run until SIGTERM or SIGINT and return the exit code.

    Args:
        profile: Creates a profile other than the cluster's. It is called after the arguments have been validated.
        profile_flags: The flags that the profile adds.
    """
    gc.disable()  # imports leave little garbage, and collecting it would take a tenth of the startup time
    parsed = options.parse(list(arguments), program, profile_flags)
    versions.serve(parsed.emulated_version)
    log_to_stderr(logging.DEBUG if parsed.verbosity >= 4 else logging.INFO, _LOG_FORMAT)
    from cluster.apiserver import app
    from cluster.apiserver.background import memory_release
    from cluster.apiserver.profile import CLUSTER
    from cluster.apiserver.worker_processes import count as worker_count

    memory_release.use_one_heap()
    open_files.raise_limit()
    selected = profile(parsed) if profile is not None else CLUSTER
    gc.freeze()
    collect_garbage_rarely()
    gc.enable()
    count = parsed.workers or (1 if selected is not CLUSTER else worker_count.for_this_host())
    if count == 1:
        return _exit_code(program, lambda: uvloop.run(app.serve(parsed, selected)))
    if selected is not CLUSTER or sys.platform != "linux":
        reason = "it needs Linux" if selected is CLUSTER else "each connection from a member belongs to one process"
        sys.stderr.write(f"{program} cannot run with --workers={count}: {reason}\n")
        return 2
    from cluster.apiserver.worker_processes import supervisor

    def work(assignment: "Assignment") -> int:
        logging.basicConfig(format=_LOG_FORMAT.replace("%(name)s", f"worker {assignment.index} %(name)s"), force=True)
        return _exit_code(program, lambda: uvloop.run(app.serve_as_worker(parsed, assignment)))

    return _exit_code(program, lambda: supervisor.run(parsed, count, work))


def _exit_code(program: str, serve: Callable[[], int | None]) -> int:
    code = 1
    try:
        code = serve() or 0
    except* (OSError, ValueError) as errors:
        for error in errors.exceptions:
            sys.stderr.write(f"{program} cannot run: {error}\n")
    gc.freeze()  # the interpreter's final collections would scan the whole cache
    return code
