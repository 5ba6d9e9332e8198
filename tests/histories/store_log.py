"""
Read the ground truth from etcd's HTTP gateway: every change under a prefix since revision 1.

This bypasses Hanse's etcd client, which is under test.
"""

import asyncio
import base64
import contextlib

import aiohttp
import orjson

from tests.histories.operations import Stored

QUIET = 0.5
"""Seconds without a change after which the log is considered complete."""


def _end(prefix: bytes) -> bytes:
    return prefix[:-1] + bytes([prefix[-1] + 1])


async def read_log(url: str, prefix: str) -> list[Stored]:
    """Read the log. Raises RuntimeError if it has been compacted."""
    key = prefix.encode()
    create = {
        "key": base64.b64encode(key).decode(),
        "range_end": base64.b64encode(_end(key)).decode(),
        "start_revision": "1",
    }
    entries: list[Stored] = []
    async with aiohttp.ClientSession(read_bufsize=1 << 24) as session:
        body = orjson.dumps({"create_request": create})
        async with session.post(f"{url}/v3/watch", data=body, timeout=aiohttp.ClientTimeout(total=None)) as response:
            with contextlib.suppress(TimeoutError):
                while True:
                    line = await asyncio.wait_for(_line(response), QUIET)
                    result = orjson.loads(line)["result"]
                    if result.get("canceled"):
                        raise RuntimeError(f"cannot read etcd's log: {result}")
                    entries += [_stored(event, len(key)) for event in result.get("events", ())]
    return entries


async def _line(response: aiohttp.ClientResponse) -> bytes:
    """One line of any length."""
    parts = []
    while True:
        try:
            parts.append(await response.content.readuntil(b"\n"))
        except ValueError:
            parts.append(await response.content.readany())
            continue
        return b"".join(parts)


def _stored(event: dict[str, object], skip: int) -> Stored:
    kv = event["kv"]
    assert isinstance(kv, dict)
    name = base64.b64decode(kv["key"])[skip:].decode()
    revision = int(kv["mod_revision"])
    if event.get("type") == "DELETE":
        return Stored(name, revision)
    obj = orjson.loads(base64.b64decode(kv["value"]))
    metadata, data = obj["metadata"], obj.get("data") or {}
    return Stored(
        name=name,
        revision=revision,
        mark=data.get("mark", ""),
        uid=metadata["uid"],
        color=(metadata.get("labels") or {}).get("color", ""),
        parts=frozenset(part for part in data if part != "mark"),
        node=(obj.get("spec") or {}).get("nodeName", ""),
    )
