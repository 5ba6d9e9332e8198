"""
Find which keys encrypt the Secrets, by reading each value's prefix directly from etcd.

Only object and key names leave the host, never values.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass

from cluster.snapshots.programs import EtcdPrograms, own_member
from provisioner.transports.base import Transport

PREFIX = "/registry/secrets/"
PLAIN = "(not sealed)"
_SCRIPT = r"""
import base64, json, subprocess, sys
question = json.loads(sys.argv[1])
end = question["prefix"][:-1] + chr(ord(question["prefix"][-1]) + 1)
start, revision, counts, others = question["prefix"], 0, {}, []
while True:
    argv = [*question["etcdctl"], "get", start, end, "--limit=500", "-w", "json"]
    if revision:
        argv.append("--rev=%d" % revision)
    done = subprocess.run(argv, capture_output=True, text=True)
    if done.returncode:
        sys.exit(done.stderr[-300:] or "etcdctl exited with %d" % done.returncode)
    page = json.loads(done.stdout)
    revision = revision or page["header"]["revision"]
    keys = page.get("kvs") or []
    for entry in keys:
        key, value = base64.b64decode(entry["key"]).decode(), base64.b64decode(entry["value"][:400])
        parts = value.split(b":")
        sealed = value.startswith(b"k8s:enc:") and len(parts) > 5
        by = parts[4].decode(errors="replace") if sealed else question["plain"]
        counts[by] = counts.get(by, 0) + 1
        if by != question["wanted"] and len(others) < question["most"]:
            others.append(key[len(question["prefix"]):])
    if not page.get("more"):
        break
    start = base64.b64decode(keys[-1]["key"]).decode() + "\0"
print(json.dumps({"counts": counts, "others": others}))
"""
_MAX_NAMES = 1000
"""Maximum number of names per scan; the next scan returns more."""


@dataclass(frozen=True, slots=True)
class KeyUsage:
    counts: Mapping[str, int]
    """Key name, or PLAIN -> the number of Secrets encrypted with it."""
    others: tuple[tuple[str, str], ...]
    """(namespace, name) of up to a thousand Secrets that are not encrypted with the wanted key."""

    def under_others(self, wanted: str) -> int:
        return sum(count for name, count in self.counts.items() if name != wanted)


async def scan_secrets(transport: Transport, wanted: str) -> KeyUsage:
    """
    Scan all Secrets in pages of 500, at a single revision.

    Args:
        transport: A connection to an etcd host.
        wanted: The name of the key that should encrypt them.

    Raises:
        ProvisionError: The member does not respond.
    """
    query = {
        "etcdctl": EtcdPrograms(endpoint=own_member(transport.etcd_port)).etcdctl("--command-timeout=5s"),
        "prefix": PREFIX,
        "plain": PLAIN,
        "wanted": wanted,
        "most": _MAX_NAMES,
    }
    result = await transport.run(["python3", "-I", "-", json.dumps(query)], stdin=_SCRIPT.encode())
    next_step = "Check `provision etcd status`, then run again."
    reported = json.loads(result.checked("cannot read Secrets from etcd", next_step, transport.host))
    names = (other.partition("/") for other in reported["others"])
    return KeyUsage(reported["counts"], tuple((namespace, name) for namespace, _, name in names))
