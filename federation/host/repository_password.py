"""Reads the password of a backup repository from the environment, as `provision backup` does."""

import os

from cluster.cli_support.secret_files import read_secret_file
from cluster.data.repositories.repository import PASSWORD
from federation.errors import WrongInputError


def repository_password() -> str:
    """Return an empty string if neither variable is set. Raises WrongInputError."""
    in_file = read_secret_file(f"{PASSWORD}_FILE", "repository password", f"set ${PASSWORD}", WrongInputError)
    return in_file or os.environ.get(PASSWORD, "")
