"""Quote printed commands so that they can be pasted into a shell, whatever characters a path contains."""

import shlex


def shell_command(*words: object) -> str:
    """Return a shell-quoted command line."""
    return shlex.join(map(str, words))


def export_command(name: str, value: object) -> str:
    """`export NAME=VALUE`."""
    return f"export {name}={shlex.quote(str(value))}"
