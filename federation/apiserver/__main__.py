"""
The federation API server: `python -m federation.apiserver --etcd-servers=…`.

Accepts the cluster API server's flags plus --federation-name, which the dashboard displays, and
--member-response-timeout, which limits how long a read of Pods, Nodes or Events waits for a member that is Ready.
"""

import argparse
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING

from cluster.apiserver import process
from cluster.apiserver.configuration.durations import duration

if TYPE_CHECKING:
    from cluster.apiserver.profile import Profile

PROGRAM = "federation-apiserver"


def parse_own_flags(arguments: Sequence[str]) -> tuple[argparse.Namespace, list[str]]:
    """Return the federation's own flags, and the arguments for the cluster API server's parser."""
    parser = argparse.ArgumentParser(prog=PROGRAM, add_help=False, allow_abbrev=False)
    parser.add_argument("--federation-name", default="")
    parser.add_argument("--member-response-timeout", type=duration)
    flags, others = parser.parse_known_args(arguments)
    if flags.member_response_timeout is not None and flags.member_response_timeout <= 0:
        parser.error("--member-response-timeout must be greater than zero")
    return flags, others


def main(arguments: list[str]) -> int:
    """Run the server and return the exit code."""
    flags, others = parse_own_flags(arguments)

    def profile() -> "Profile":
        from federation.apiserver.profile import profile as made  # imported late so that flag errors are fast

        return made(flags.federation_name, flags.member_response_timeout)

    return process.run(others, PROGRAM, profile)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
