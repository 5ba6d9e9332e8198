"""The apiserver's process entry point: parses the arguments, runs the server and returns the exit code."""

import gc
import logging
import sys
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

import uvloop

from cluster.apiserver.flags import options
from cluster.process import open_files

if TYPE_CHECKING:
    from cluster.apiserver.profile import Profile


def run(
    arguments: Sequence[str], program: str = "kube-apiserver", profile: "Callable[[], Profile] | None" = None
) -> int:
    """
    Run until SIGTERM or SIGINT and return the exit code.

    Args:
        profile: Creates a profile other than the cluster's. It is called after the arguments have been validated.
    """
    gc.disable()  # imports leave little garbage, and collecting it would take a tenth of the startup time
    parsed = options.parse(list(arguments), program)
    logging.basicConfig(
        level=logging.DEBUG if parsed.verbosity >= 4 else logging.INFO,
        format="%(asctime)s %(levelname)s %(name)s: %(message)s",
    )
    from cluster.apiserver import app
    from cluster.apiserver.background import memory_release
    from cluster.apiserver.profile import CLUSTER

    memory_release.use_one_heap()
    open_files.raise_limit()
    selected = profile() if profile is not None else CLUSTER
    # Objects here are long-lived and not cyclic, so frequent full collections would only cost time.
    gc.freeze()
    gc.set_threshold(50_000, 20, 100)
    gc.enable()
    failed = False
    try:
        uvloop.run(app.serve(parsed, selected))
    except* (OSError, ValueError) as errors:
        failed = True
        for error in errors.exceptions:
            sys.stderr.write(f"{program} cannot run: {error}\n")
    return 1 if failed else 0
