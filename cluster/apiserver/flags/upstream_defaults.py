"""Upstream's values for the flags whose default differs in Hanse. The apiserver that envtest starts uses them."""

import ipaddress
import itertools
from collections.abc import Sequence
from pathlib import Path
from types import SimpleNamespace

SERVICE_CIDR = "10.0.0.0/24"
_OWN_PLUGINS = ("NetworkPoliciesUnenforced", "IngressAccess")
_SINGLE_FLAGS = ("--authentication-config", "--authorization-config", "--bind-address", "--service-account-key-file")
_LIST_FLAGS = ("--authorization-mode", "--enable-admission-plugins", "--disable-admission-plugins")


def with_upstream_defaults(arguments: Sequence[str]) -> list[str]:
    """Return the arguments with upstream's defaults added. Flags that are specified keep their values."""
    flags = _peek(arguments)
    # Upstream disables anonymous requests if they would have full access.
    modes = (flags.authorization_mode or "AlwaysAllow").split(",")
    authorizes = flags.authorization_config or "AlwaysAllow" not in modes
    anonymous = authorizes and not _configures_anonymous(flags.authentication_config)
    disabled = flags.disable_admission_plugins.split(",")
    disabled += [name for name in _OWN_PLUGINS if name not in flags.enable_admission_plugins.split(",")]
    return [
        *(["--anonymous-auth=true"] if anonymous else []),
        f"--service-cluster-ip-range={SERVICE_CIDR}",
        "--workers=1",
        *arguments,
        f"--disable-admission-plugins={','.join(filter(None, disabled))}",
        f"--enable-admission-plugins={flags.enable_admission_plugins}",
        *([f"--authorization-mode={flags.authorization_mode}"] if flags.authorization_mode else []),
    ]


def is_from_envtest(arguments: Sequence[str]) -> bool:
    """Return whether this is envtest's command line: a loopback address, and a certificate as ServiceAccount key."""
    flags = _peek(arguments)
    try:
        if not ipaddress.ip_address(flags.bind_address).is_loopback:
            return False
        key = Path(flags.service_account_key_file).read_bytes()
    except (OSError, ValueError):
        return False  # the apiserver reports the invalid flag
    return b"-----BEGIN CERTIFICATE-----" in key and b"KEY-----" not in key


def _peek(arguments: Sequence[str]) -> SimpleNamespace:
    """Return the few flags that decide the defaults. The apiserver's parser validates them later."""
    values: dict[str, list[str]] = {name: [] for name in (*_SINGLE_FLAGS, *_LIST_FLAGS)}
    for word, following in itertools.zip_longest(arguments, arguments[1:], fillvalue=""):
        name, equals, value = word.partition("=")
        if name in values:
            values[name].append(value if equals else following)
    # Upstream joins the values of a repeated list flag, and envtest relies on it.
    joined = {
        name: ",".join(occurrences if name in _LIST_FLAGS else occurrences[-1:]) for name, occurrences in values.items()
    }
    return SimpleNamespace(**{name[2:].replace("-", "_"): value for name, value in joined.items()})


def _configures_anonymous(path: str) -> bool:
    """Return whether an AuthenticationConfiguration has the field that excludes --anonymous-auth."""
    if not path:
        return False
    import yaml

    try:
        document = yaml.safe_load(Path(path).read_bytes())
    except (OSError, yaml.YAMLError):
        return False  # the apiserver reports the invalid file
    return isinstance(document, dict) and document.get("anonymous") is not None
