"""Reads a password from the private file that an environment variable names."""

import os
import stat

from cluster import text_file
from cluster.cli_support.errors import CommandError
from cluster.shell_quoting import shell_command


def read_secret_file(variable: str, description: str, alternative: str, failure: type[CommandError]) -> str:
    """Return the first line of the file, or "" if the variable is unset. Raises `failure`."""
    path = os.environ.get(variable)
    if not path:
        return ""
    try:
        with open(path, "rb") as file:
            status = os.fstat(file.fileno())
            if stat.S_ISREG(status.st_mode) and status.st_mode & 0o077:
                raise failure(
                    f"the {description} file {path} is accessible to other users",
                    why=f"its mode is {status.st_mode & 0o777:o}",
                    next_step=f"Run `{shell_command('chmod', 600, path)}`; change the {description.split()[-1]} if "
                    "another user may have read it.",
                )
            secret = text_file.decode(file.read()).partition("\n")[0]
    except (OSError, text_file.TextError) as error:
        raise failure(
            f"cannot read the file in ${variable}",
            why=str(error),
            next_step=f"Correct the variable, or unset it and {alternative}.",
        ) from error
    if not secret:
        raise failure(
            f"there is no {description} in {path}",
            why="its first line is empty",
            next_step=f"Write the {description.split()[-1]} on the first line.",
        )
    return secret
