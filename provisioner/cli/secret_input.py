"""Read passwords and passphrases from a prompt or a private file, never from arguments."""

import getpass
import os
import sys

import click

from cluster.cli_support.secret_files import read_secret_file
from provisioner.errors import InventoryError
from provisioner.progress import PROMPTING

SSH_PASSWORD_FILE = "HANSE_SSH_PASSWORD_FILE"  # noqa: S105 - a variable name
PASSPHRASE_FILE = "HANSE_STATE_PASSPHRASE_FILE"  # noqa: S105 - a variable name
MIN_PASSPHRASE = 12
_SSH_PASSWORD = "hanse.ssh_password"  # noqa: S105 - a key in click's context


def secret_in_file(variable: str, description: str, alternative: str) -> str:
    """Return the first line of the file in an environment variable, or "" if that is unset. Raises InventoryError."""
    return read_secret_file(variable, description, alternative, InventoryError)


def _prompt_ssh_password(context: click.Context, _: click.Parameter, wanted: bool) -> None:
    if wanted and not context.resilient_parsing and not os.environ.get(SSH_PASSWORD_FILE):
        context.meta[_SSH_PASSWORD] = getpass.getpass("SSH password: ")


ASK_PASS = click.option(
    "--ask-pass",
    is_flag=True,
    expose_value=False,
    callback=_prompt_ssh_password,
    help=f"Prompt for the hosts' SSH password. To avoid the prompt, set ${SSH_PASSWORD_FILE} to a file that "
    "contains it.",
)


def ssh_password() -> str:
    """Return the SSH password from --ask-pass or the file, or "". The file is read once, because it may be a pipe."""
    context = click.get_current_context(silent=True)
    known = context.meta if context else {}
    if _SSH_PASSWORD not in known:
        known[_SSH_PASSWORD] = secret_in_file(SSH_PASSWORD_FILE, "SSH password", "use --ask-pass")
    return str(known[_SSH_PASSWORD])


def passphrase(*, is_new: bool = False) -> str:
    """Return the passphrase that encrypts a state. Raises InventoryError."""
    secret = secret_in_file(PASSPHRASE_FILE, "state passphrase", "type the passphrase")
    if not secret and not sys.stdin.isatty():
        raise InventoryError(
            "the state needs a passphrase",
            why="there is no terminal to ask for it",
            next_step=f"Set ${PASSPHRASE_FILE} to a file that contains it.",
        )
    with PROMPTING:
        secret = secret or click.prompt("State passphrase", hide_input=True, confirmation_prompt=is_new, err=True)
    if is_new and len(secret) < MIN_PASSPHRASE:
        raise InventoryError(
            "the passphrase is too short",
            why="it protects all keys of the cluster",
            next_step=f"Use at least {MIN_PASSPHRASE} characters.",
        )
    return str(secret)
