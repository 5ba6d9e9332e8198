"""
The federation API server: `python -m federation.apiserver --etcd-servers=…`.

Accepts the cluster API server's flags plus --federation-name, which the dashboard displays.
"""

import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING

from cluster.apiserver import process

if TYPE_CHECKING:
    from cluster.apiserver.profile import Profile


OWN_FLAG = "--federation-name"


def _split(arguments: Sequence[str]) -> tuple[str, list[str]]:
    """Separate the value of --federation-name from the arguments for the cluster API server's parser."""
    name, others = "", []
    rest = iter(arguments)
    for one in rest:
        if one == OWN_FLAG:
            name = next(rest, "")
        elif one.startswith(f"{OWN_FLAG}="):
            name = one.partition("=")[2]
        else:
            others.append(one)
    return name, others


def main(arguments: list[str]) -> int:
    """Run the server and return the exit code."""
    name, others = _split(arguments)

    def profile() -> "Profile":
        from federation.apiserver.profile import profile as made  # imported late so that flag errors are fast

        return made(name)

    return process.run(others, "federation-apiserver", profile)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
