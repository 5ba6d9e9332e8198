"""Manage which networks may reach SSH and the API, once the cluster's security groups exist."""

from collections.abc import Collection, Iterator, Mapping
from typing import Any, NamedTuple

from provisioner.machines.aws.observe import API_PORT
from provisioner.machines.aws.session import Session, every, translate_errors
from provisioner.machines.cloud.driver import ExistingResource

SSH_PORT = 22
_ADMIN_PORTS = (("control", SSH_PORT), ("control", API_PORT), ("workers", SSH_PORT), ("entry", API_PORT))
"""The security groups and ports that are open to admin networks. Rules for other ports are not changed."""


class AccessDiff(NamedTuple):
    group: str
    """The security group ID."""
    port: int
    missing: set[str]
    """Networks that should be allowed but are not."""
    unexpected: set[str]
    """Networks that are allowed but should not be."""


def admin_access_diffs(
    session: Session,
    existing: Mapping[str, ExistingResource],
    admins: Collection[str],
    inside: Mapping[int, Collection[str]],
) -> Iterator[AccessDiff]:
    """
    Yield the rule changes per group and port. `inside` has the other networks that reach each port. Raises CloudError.
    """
    groups = {name: existing[f"group/{name}"].id for name, _ in _ADMIN_PORTS if f"rules/{name}" in existing}
    if not groups:
        return
    with translate_errors("read security group rules"):
        reported = every(session.ec2, "describe_security_groups", "SecurityGroups", GroupIds=[*groups.values()])
    rules = {group["GroupId"]: group["IpPermissions"] for group in reported}
    for group_name, port in _ADMIN_PORTS:
        if (group := groups.get(group_name)) is None:
            continue
        wanted = {*admins, *inside[port]}
        current = {
            network["CidrIp"]
            for rule in rules[group]
            if (rule["IpProtocol"], rule.get("FromPort"), rule.get("ToPort")) == ("tcp", port, port)
            for network in rule["IpRanges"]
        }
        yield AccessDiff(group, port, wanted - current, current - wanted)


def apply_access_diff(session: Session, diff: AccessDiff) -> None:
    """Add the missing rules before revoking others, so that no allowed network is locked out. Raises CloudError."""
    with translate_errors("update security group rules"):
        if diff.missing:
            rules = [_rule(diff.port, diff.missing)]
            session.ec2.authorize_security_group_ingress(GroupId=diff.group, IpPermissions=rules)
        if diff.unexpected:
            rules = [_rule(diff.port, diff.unexpected)]
            session.ec2.revoke_security_group_ingress(GroupId=diff.group, IpPermissions=rules)


def _rule(port: int, networks: Collection[str]) -> dict[str, Any]:
    ranges = [{"CidrIp": network} for network in sorted(networks)]
    return {"IpProtocol": "tcp", "FromPort": port, "ToPort": port, "IpRanges": ranges}
