"""
Expected errors of `federate`. Each states what failed, why, and the next step. The command line prints it without a
traceback and exits with its exit code.
"""

from cluster.cli_support.errors import CommandError


class FederateError(CommandError):
    """Base class. Exit code 1 means that the cause is not the input, this host or the network."""

    exit_code = 1


class WrongInputError(FederateError):
    """The input is invalid. Nothing was changed."""

    exit_code = 2


class UnfitHostError(FederateError):
    """This host is missing a requirement or has a conflict."""

    exit_code = 3


class UnreachableError(FederateError):
    """A server did not respond. Wait for it or start it."""

    exit_code = 4
