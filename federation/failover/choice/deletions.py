"""Offers the undoing of deletions to a policy that was stored without it. Pure."""

import json

from federation.placement.policies import PropagationPolicy

FIELD, DEFAULT_SECONDS = "keepDeletedSeconds", 7 * 86400


def keep_deleted_command(policy: PropagationPolicy) -> str:
    if policy.failover.keep_deleted_seconds is not None:
        return ""
    patch = json.dumps({"spec": {"failover": {"data": {FIELD: DEFAULT_SECONDS}}}}, separators=(",", ":"))
    scope = f" -n {policy.namespace}" if policy.namespace else ""
    return f"kubectl{scope} patch {policy.kind.lower()} {policy.name} --type merge -p '{patch}'"
