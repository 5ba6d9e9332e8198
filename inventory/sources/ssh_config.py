"""Look up a host name in the operator's SSH configuration. OpenSSH itself evaluates it, with `ssh -G`."""

import os
import re
import subprocess
from pathlib import Path
from typing import Any, NamedTuple

CONFIG_FILE = "HANSE_SSH_CONFIG"
"""The environment variable for a file to use instead of ~/.ssh/config."""
_ONE_JUMP = re.compile(r"(?:(?P<user>[^,]+)@)?(?P<host>\[[^,\]]+\]|[^,:@]+)(?::(?P<port>\d+))?")
"""`ssh -G` prints IPv4 addresses in brackets too, which a URL parser rejects."""


class SshConfigError(Exception):
    """The configuration is invalid or needs a feature that Hanse lacks."""


class SshAlias(NamedTuple):
    host_name: str
    settings: dict[str, Any]
    """The inventory's `ssh` fields that the configuration sets."""


def look_up(name: str) -> SshAlias:
    """Raises SshConfigError."""
    options = _options(name, os.environ.get(CONFIG_FILE, ""))
    defaults = _options(name, "none")
    host_name, user = options["hostname"][0], options["user"][0]
    if "proxycommand" in options:
        raise SshConfigError("ProxyCommand is not supported; use ProxyJump or `ssh.bastion`")
    settings: dict[str, Any] = {}
    if options["user"] != defaults["user"]:
        settings["user"] = user
    if options["port"] != defaults["port"]:
        settings["port"] = int(options["port"][0])
    if options["identityfile"] != defaults["identityfile"]:
        tokens = (("%d", "~"), ("%h", host_name), ("%n", name), ("%r", user))
        keys = options["identityfile"]
        for token, value in tokens:
            keys = [key.replace(token, value) for key in keys]
        if key := next((key for key in keys if Path(key).expanduser().is_file()), ""):
            settings["key"] = key if key.startswith("~") else str(Path(key).absolute())
    if "proxyjump" in options:
        settings["bastion"] = _bastion(options["proxyjump"][0])
    return SshAlias(host_name, settings)


def _bastion(jump: str) -> str:
    parts = _ONE_JUMP.fullmatch(jump)
    options = _options(parts["host"].strip("[]"), os.environ.get(CONFIG_FILE, "")) if parts else {}
    if not parts or options.keys() & {"proxyjump", "proxycommand"}:
        raise SshConfigError("only one jump host is supported")
    return f"{parts['user'] or options['user'][0]}@{options['hostname'][0]}:{parts['port'] or options['port'][0]}"


def _options(name: str, config: str) -> dict[str, list[str]]:
    argv = ["ssh", "-G", "-T", *(["-F", config] if config else []), "--", name]
    try:
        done = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    except FileNotFoundError:
        raise SshConfigError("the ssh program is not installed") from None
    if done.returncode:
        raise SshConfigError(done.stderr.decode(errors="replace").strip().partition("\n")[0])
    options: dict[str, list[str]] = {}
    for line in os.fsdecode(done.stdout).splitlines():
        key, _, value = line.partition(" ")
        options.setdefault(key, []).append(value)
    return options
