"""Configure an API server's audit log, and read it."""

import json
from pathlib import Path
from typing import Any

HEAD = "apiVersion: audit.k8s.io/v1\nkind: Policy\n"


def flags(directory: Path, policy: str, *more: str) -> list[str]:
    path = directory / "policy.yaml"
    path.write_text(policy)
    return [f"--audit-policy-file={path}", f"--audit-log-path={directory / 'audit.log'}", *more]


def events(directory: Path, **fields: str) -> list[dict[str, Any]]:
    """Return the logged events that have these top-level values."""
    lines = (directory / "audit.log").read_text().splitlines()
    logged = [json.loads(line) for line in lines]
    return [event for event in logged if all(event.get(key) == value for key, value in fields.items())]
