"""The checks from which the CIS items are built. Each judges one service on one host. Pure."""

import fnmatch
import json
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import yaml

from provisioner.actions.cis.evidence import Host, Outcome, Service, Status, outcome

Check = Callable[[Host, Service], Outcome]

UNIT_FILES = "unit"
"""In place of a path pattern: the service's unit file and drop-ins."""
_AUDITED = (
    *(("", resource, verb) for resource in ("secrets", "configmaps") for verb in ("get", "update")),
    ("authentication.k8s.io", "tokenreviews", "create"),
    *((group, name, verb) for group, name in (("", "pods"), ("apps", "deployments")) for verb in ("create", "patch")),
    *(("", resource, "create") for resource in ("pods/exec", "pods/portforward", "pods/proxy", "services/proxy")),
)


def _paths(host: Host, service: Service, patterns: Sequence[str]) -> list[str]:
    if UNIT_FILES in patterns:
        return list(service.unit_files)
    return sorted(path for path in host.files if any(fnmatch.fnmatchcase(path, pattern) for pattern in patterns))


def _listed(names: Sequence[str]) -> str:
    return ", ".join(names[:3]) + (f" and {len(names) - 3} more" if len(names) > 3 else "")


def _files_outcome(paths: Sequence[str], problems: Sequence[str]) -> Outcome:
    if not paths:
        return Outcome(Status.NOT_APPLICABLE, "the host has no such file")
    return outcome(not problems, _listed(problems or paths))


def mode(allowed: int, *patterns: str) -> Check:
    def check(host: Host, service: Service) -> Outcome:
        modes = {path: host.files[path].mode for path in _paths(host, service, patterns)}
        problems = [f"{path} has mode {actual:o}" for path, actual in modes.items() if actual & ~allowed]
        return _files_outcome(list(modes), problems)

    return check


def owner(*patterns: str, wanted: str = "root:root") -> Check:
    def check(host: Host, service: Service) -> Outcome:
        owners = {path: host.files[path].owner for path in _paths(host, service, patterns)}
        problems = [f"{path} belongs to {actual}" for path, actual in owners.items() if actual != wanted]
        return _files_outcome(list(owners), problems)

    return check


def _shown(service: Service, name: str) -> str:
    return f"--{name}={service.flags[name]}" if name in service.flags else f"--{name} is not set"


def flag(name: str, accepts: Callable[[str], bool]) -> Check:
    """Judge a flag's value, which is "" if the flag is not set."""
    return lambda _, service: outcome(accepts(service.flags.get(name, "")), _shown(service, name))


def given(*names: str) -> Check:
    return lambda _, service: outcome(
        all(service.flags.get(name) for name in names), ", ".join(_shown(service, name) for name in names)
    )


def one_of(name: str, *values: str) -> Check:
    return flag(name, lambda value: value in values)


def includes(name: str, word: str) -> Check:
    return flag(name, lambda value: word in value.split(","))


def excludes(name: str, word: str) -> Check:
    return flag(name, lambda value: word not in value.split(","))


def at_least(name: str, minimum: int) -> Check:
    return flag(name, lambda value: value.isdecimal() and int(value) >= minimum)


def unsupported(name: str, safe: str, reason: str) -> Check:
    """Judge a flag of upstream Kubernetes that Hanse's service does not have."""

    def check(host: Host, service: Service) -> Outcome:
        return one_of(name, safe)(host, service) if name in service.flags else Outcome(Status.NOT_APPLICABLE, reason)

    return check


def kubelet(path: str, flag_name: str, accepts: Callable[[Any], bool]) -> Check:
    """Judge a field of the KubeletConfiguration, or the flag that overrides it. An unset field is None."""

    def check(_: Host, service: Service) -> Outcome:
        if flag_name in service.flags:
            return outcome(accepts(yaml.safe_load(service.flags[flag_name])), _shown(service, flag_name))
        value = yaml.safe_load(service.contents.get("config", ""))
        for key in path.split("."):
            value = (value or {}).get(key)
        return outcome(accepts(value), f"{path} is not set" if value is None else f"{path}: {json.dumps(value)}")

    return check


def all_of(*checks: Check) -> Check:
    def check(host: Host, service: Service) -> Outcome:
        outcomes = [part(host, service) for part in checks]
        return outcome(
            all(result.status is Status.PASS for result in outcomes), ", ".join(result.detail for result in outcomes)
        )

    return check


def strong_ciphers(_: Host, service: Service) -> Outcome:
    if "error" in service.ciphers:
        return outcome(False, f"cannot connect: {service.ciphers['error']}")
    if service.ciphers["weak"]:
        return outcome(False, f"accepts {service.ciphers['weak']}")
    if not service.ciphers["strong"]:
        return outcome(False, "accepts no TLS 1.2 handshake, so its ciphers are unknown")
    return outcome(True, "accepts only ECDHE with AES-GCM or ChaCha20")


def encryption_provider(_: Host, service: Service) -> Outcome:
    first = service.providers[0] if service.providers else "none"
    return outcome(first in ("aescbc", "kms", "secretbox"), f"the first provider is {first}")


def separate_etcd_authority(host: Host, service: Service) -> Outcome:
    trusted = service.hashes.get("trusted-ca-file")
    others = {other.hashes.get("client-ca-file") for other in host.services.values()}
    return outcome(trusted is not None and trusted not in others, _shown(service, "trusted-ca-file"))


def users_have_identity_provider(host: Host, service: Service) -> Outcome:
    for name in ("oidc-issuer-url", "authentication-config", "authentication-token-webhook-config-file"):
        if service.flags.get(name):
            return outcome(True, _shown(service, name))
    if users := host.logins.bound_users:
        return outcome(False, f"there is no identity provider for {_listed(users)}")
    return Outcome(Status.NOT_APPLICABLE, "no role is bound to a user or group; only the administrator logs in")


def no_token_secrets(host: Host, _: Service) -> Outcome:
    secrets = host.logins.token_secrets
    return outcome(not secrets, f"tokens that do not expire: {_listed(secrets) or 'none'}")


def no_permanent_bootstrap_tokens(host: Host, _: Service) -> Outcome:
    tokens = host.logins.bootstrap_tokens
    return outcome(not tokens, f"bootstrap tokens that do not expire: {_listed(tokens) or 'none'}")


def audit_coverage(_: Host, service: Service) -> Outcome:
    rules = (yaml.safe_load(service.contents.get("audit-policy-file", "")) or {}).get("rules") or ()
    missing = [
        f"{verb} {resource}"
        for group, resource, verb in _AUDITED
        if next((rule["level"] for rule in rules if _rule_matches(rule, group, resource, verb)), "None") == "None"
    ]
    return outcome(
        not missing, f"not logged: {_listed(missing)}" if missing else "users' sensitive requests are logged"
    )


def _rule_matches(rule: Mapping[str, Any], group: str, resource: str, verb: str) -> bool:
    """Return whether an audit rule applies to such a request from any authenticated user in any namespace."""
    if rule.get("users") or rule.get("namespaces") or rule.get("nonResourceURLs"):
        return False
    if "system:authenticated" not in (rule.get("userGroups") or ["system:authenticated"]):
        return False
    if verb not in (rule.get("verbs") or [verb]):
        return False
    return not rule.get("resources") or any(
        entry.get("group", "") in (group, "*")
        and not entry.get("resourceNames")
        and any(fnmatch.fnmatchcase(resource, pattern) for pattern in entry.get("resources") or ["*"])
        for entry in rule["resources"]
    )
