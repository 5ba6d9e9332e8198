"""
File descriptors: that of a directory, and the limit on their number.

Each watch needs a connection, and the garbage collector watches every kind.
"""

import resource

WANTED = 1 << 19
"""systemd's default hard limit. Its soft limit is 1,024, for programs that use select()."""
OPEN_MAX = 10_240
"""macOS reports no hard limit, but may reject a soft limit above this."""


def raise_limit(wanted: int = WANTED) -> None:
    """Raise the soft limit toward the hard limit, as Go programs do at startup."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft < min(hard, wanted):
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, wanted), hard))
        except ValueError:
            resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, OPEN_MAX)), hard))
