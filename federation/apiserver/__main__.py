"""The federation API server: `python -m federation.apiserver --etcd-servers=…`, with the cluster API server's flags."""

import argparse
import sys
from typing import TYPE_CHECKING

from cluster.apiserver import process
from cluster.apiserver.flags.options import Options
from cluster.process.flag_values import duration
from federation.dns.flags import add_name_servers_flag

if TYPE_CHECKING:
    from cluster.apiserver.profile import Profile


def federation_flags() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(add_help=False)
    parser.add_argument("--federation-name", default="", help="the name that the dashboard displays")
    parser.add_argument(
        "--member-response-timeout",
        type=_positive_duration,
        help="how long a read of Pods, Nodes or Events waits for a member that is Ready",
    )
    add_name_servers_flag(parser)
    return parser


def _positive_duration(text: str) -> float:
    if not (seconds := duration(text)):
        raise argparse.ArgumentTypeError("must be greater than zero")
    return seconds


def _profile(options: Options) -> "Profile":
    from federation.apiserver.profile import profile  # imported late so that flag errors are fast

    flags = options.profile_flags
    return profile(flags["federation_name"], flags["member_response_timeout"], flags["dns_name_servers"])


def main(arguments: list[str]) -> int:
    """Run the server and return the exit code."""
    return process.run(arguments, "federation-apiserver", _profile, federation_flags())


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
