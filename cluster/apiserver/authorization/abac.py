"""The ABAC authorizer, which allows what a line of its policy file matches, and denies nothing."""

from collections.abc import Sequence
from pathlib import Path

from cluster import text_file
from cluster.api.abac import AbacPolicy, parse_abac_policies
from cluster.apiserver.requests import Attributes, Decision, UserInfo


class AbacAuthorizer:
    def __init__(self, policies: Sequence[AbacPolicy]) -> None:
        self._policies = tuple(policies)

    async def authorize(self, attributes: Attributes) -> Decision:
        if any(_applies_to(policy, attributes.user) and _allows(policy, attributes) for policy in self._policies):
            return Decision(True)
        return Decision(False, "No policy matched.")


def load_abac_policies(path: Path) -> list[AbacPolicy]:
    """Read a policy file. Raises OSError, or ValueError with the file, the line and the reason."""
    text = text_file.read(path)
    try:
        return parse_abac_policies(text)
    except ValueError as error:
        raise ValueError(f"{path}, {error}") from error


def _applies_to(policy: AbacPolicy, user: UserInfo) -> bool:
    """Return whether the policy names the user. As in Kubernetes, `*` does not include anonymous requests."""
    if "*" in (policy.user, policy.group) and "system:authenticated" not in user.groups:
        return False
    is_named = bool(policy.user or policy.group)
    return is_named and policy.user in ("", "*", user.name) and policy.group in ("", "*", *user.groups)


def _allows(policy: AbacPolicy, request: Attributes) -> bool:
    if policy.readonly and request.verb not in ("get", "list", "watch"):
        return False
    if not request.is_resource:
        pattern = policy.non_resource_path
        return pattern == request.path or (pattern.endswith("*") and request.path.startswith(pattern.rstrip("*")))
    return (
        policy.namespace in ("*", request.namespace)
        and policy.resource in ("*", request.resource)
        and policy.api_group in ("*", request.group)
    )
