"""The memory of copy Pods in a namespace whose LimitRange would give them too little by default."""

import contextlib
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cluster.api.resources import named
from cluster.client.rest import ApiClient
from cluster.data.applications.selection import list_all
from cluster.machinery.objects import Object
from cluster.machinery.quantity import parse_quantity
from cluster.machinery.status_errors import Forbidden

ENOUGH = "512Mi"
_LIMIT_RANGES, _QUOTAS = named("limitranges"), named("resourcequotas")


class Memory(NamedTuple):
    request: str
    limit: str


async def read_memory(client: ApiClient, namespace: str, pods: int) -> Memory | None:
    """Return what each of the Pods asks for, or None to accept the defaults. Raises ApiError."""
    with contextlib.suppress(Forbidden):
        if ranges := await list_all(client, _LIMIT_RANGES, namespace):
            return memory_within(ranges, await list_all(client, _QUOTAS, namespace), pods)
    return None


def memory_within(ranges: Sequence[Object], quotas: Sequence[Object], pods: int) -> Memory | None:
    """Raise the default limit as far as the namespace allows. Half of what a quota has left stays free. Pure."""
    entries = (limit for each in ranges for limit in each["spec"].get("limits") or ())
    limits = [limit for limit in entries if limit["type"] in ("Container", "Pod")]

    def amounts(field: str) -> list[str]:
        return [amount for limit in limits if (amount := (limit.get(field) or {}).get("memory"))]

    if not (defaults := amounts("default")):
        return None
    request = max(amounts("defaultRequest") or defaults, key=_bytes)
    bounds = [_bytes(ENOUGH), *map(_bytes, amounts("max"))]
    bounds += [int(_bytes(request) * parse_quantity(ratio)) for ratio in amounts("maxLimitRequestRatio")]
    bounds += [free // (2 * max(pods, 1)) for free in _free(quotas)]
    most = min(bounds) // 2**20
    return Memory(request, f"{most}Mi") if most * 2**20 > min(map(_bytes, defaults)) else None


def _free(quotas: Sequence[Object]) -> Iterator[int]:
    for quota in quotas:
        if hard := (quota["spec"].get("hard") or {}).get("limits.memory"):
            yield _bytes(hard) - _bytes(((quota.get("status") or {}).get("used") or {}).get("limits.memory", "0"))


def _bytes(amount: str) -> int:
    return int(parse_quantity(amount))
