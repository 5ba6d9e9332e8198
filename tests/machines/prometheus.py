"""Query the test cluster's Prometheus."""

import asyncio
import json
import time
from collections.abc import Iterable

from cluster.client.rest import ApiClient
from tests.machines.conftest import Operator
from tests.waiting import eventually


def seen(person: Operator, queries: Iterable[str], minutes: int = 10) -> list[int]:
    """Return the number of series for each query over the last `minutes`."""
    now = int(time.time())
    when = {"start": f"{now - 60 * minutes}", "end": f"{now}", "step": "15"}

    async def ask() -> list[int]:
        async with ApiClient.from_kubeconfig(person.kubeconfig) as client:

            async def one(query: str) -> int:
                page = "/prometheus/api/v1/query_range"
                response = json.loads(await client.request("GET", page, params={"query": query, **when}))
                return len(response["data"]["result"])

            return list(await asyncio.gather(*(one(query) for query in queries)))

    return asyncio.run(ask())


def wait_for_all_pages(person: Operator) -> None:
    """
    Wait until every target has been scraped and its last scrape succeeded.

    The series `up` would not do: that of a job which was removed by a restart keeps its last value for five minutes.
    """

    def are_read() -> bool:
        page = json.loads(person.kubectl("get", "--raw", "/prometheus/api/v1/targets?state=active"))
        targets = page["data"]["activeTargets"]
        return bool(targets) and all(each["health"] == "up" for each in targets)

    eventually(are_read, "all pages answer Prometheus", timeout=90)
