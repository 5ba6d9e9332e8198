"""The limit of open files. Each watch needs a connection, and the garbage collector watches every kind."""

import resource

WANTED = 1 << 19
"""systemd's default hard limit. Its soft limit is 1,024, for programs that use select()."""


def raise_limit() -> None:
    """Raise the soft limit toward the hard limit, as Go programs do at startup."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft < min(hard, WANTED):
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, WANTED), hard))
