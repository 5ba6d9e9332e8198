"""
Expected errors of `provision`, classified by how the user fixes them.

The command line prints them without a traceback and exits with their exit code. Each states what failed, why, and what
to do next, prefixed with the host name if there is one.
"""

from cluster.cli_support.errors import CommandError


class ProvisionError(CommandError):
    """Base class. Exit code 1 means that the cause is not the inventory, a host or the network."""

    exit_code = 1

    def __init__(self, what: str, *, why: str, next_step: str, host: str = "") -> None:
        super().__init__(what, why=why, next_step=next_step)
        self.host = host

    def __str__(self) -> str:
        return f"{self.host}: {super().__str__()}" if self.host else super().__str__()


class InventoryError(ProvisionError):
    """The inventory is invalid. Retrying does not help; the user must edit it."""

    exit_code = 2


class HostUnfitError(ProvisionError):
    """A reachable host does not meet a requirement. The user must fix the host and retry."""

    exit_code = 3


class HostUnreachableError(ProvisionError):
    """A host does not respond. The same command resumes once the host is reachable."""

    exit_code = 4
    was_contacted = True
    """False if a key or bastion problem prevented contacting the host, in which case the host may still be up."""


class ConnectionLostError(HostUnreachableError):
    """The connection was lost while a command was running, so its outcome is unknown."""
