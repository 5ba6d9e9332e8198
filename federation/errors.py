"""
Errors that `federate` raises on purpose. Each says what failed, why, and what to do next; the command line prints it
without a traceback and ends with its exit code.
"""

from cluster.cli_support.errors import CommandError


class FederateError(CommandError):
    """`exit_code` 1: neither what was asked for, this host nor the network is named as the cause."""


class WrongInputError(FederateError):
    """Remedy: ask for something else; nothing was changed."""

    exit_code = 2


class UnfitHostError(FederateError):
    """This host lacks something, or has something in the way."""

    exit_code = 3


class UnreachableError(FederateError):
    """No answer. Remedy: wait, or start it."""

    exit_code = 4
