"""The commands that the problems of hosts advise. Pure."""

from cluster.controller_manager.problems.observed import Observed
from cluster.shell_quoting import shell_command

REPAIRS = "The command repairs changed files, and starts the services that do not run."


def provision(observed: Observed, verb: str, *options: str) -> str:
    return shell_command("provision", *verb.split(), observed.name, *options)
