"""A new Ingress gets its address when all proxies serve it, but does not wait for one of them forever."""

import asyncio

from cluster.ingress.publication import MAX_WAIT, AddressPublication
from cluster.ingress.routes import Endpoint, Revision
from tests.fakes import virtual_time


def test_only_proxies_that_report_an_older_revision_delay_an_address() -> None:
    async def play() -> None:
        revisions = [Revision(20, 3), Revision(10, 3), None]

        async def ask(_):
            return revisions

        async def served(class_version: int = 3) -> tuple[set[str], bool]:
            ingresses = [{"metadata": {"uid": uid, "resourceVersion": uid}} for uid in ("9", "20")]
            classes = [{"metadata": {"resourceVersion": str(class_version)}}]
            proxies = [Endpoint(f"192.0.2.{number}", 80) for number in range(3)]
            return await publication.served(ingresses, classes, proxies), publication.is_waiting

        publication = AddressPublication(ask)
        assert await served() == ({"9"}, True)
        await asyncio.sleep(MAX_WAIT + 1)
        assert await served() == ({"9", "20"}, False)

        publication, revisions[1] = AddressPublication(ask), Revision(20, 3)
        assert await served(class_version=4) == (set(), True)
        revisions[:2] = [Revision(20, 4)] * 2
        assert await served(class_version=4) == ({"9", "20"}, False)

    virtual_time.run(play())
