"""A link to a node of sites.py that is slow, and breaks."""

import asyncio
import contextlib

from cluster.client.kubeconfig import ClientConfig
from cluster.client.rest import ApiClient
from tests.copies.sites import Claims


class Link:
    """It counts the bytes towards the node. After a break, the node's end of each connection stays open and silent."""

    def __init__(self, port, bytes_per_second, break_bytes):
        self._port, self._rate, self._break_bytes = port, bytes_per_second, break_bytes
        self.sent = self.breaks = 0
        self.ends, self.tasks = [], []

    async def serve(self, reader, writer):
        self.tasks.append(asyncio.current_task())
        self.ends.append(writer)
        answers, node = await asyncio.open_connection("127.0.0.1", self._port)
        self.ends.append(node)
        self.tasks.append(asyncio.create_task(self._answer(answers, writer)))
        with contextlib.suppress(ConnectionError):
            while data := await reader.read(2**18):
                self.sent += len(data)
                if self.sent >= (self.breaks + 1) * self._break_bytes:
                    self.breaks += 1
                    return writer.transport.abort()
                node.write(data)
                await node.drain()
                await asyncio.sleep(len(data) / self._rate)
        return node.close()

    async def _answer(self, answers, writer):
        with contextlib.suppress(ConnectionError):
            while data := await answers.read(2**18):
                writer.write(data)
        writer.close()


@contextlib.asynccontextmanager
async def linked(site, break_bytes, bytes_per_second=10**9):
    """Yield the site's claims behind a link, and the link."""
    link = Link(site.port, bytes_per_second, break_bytes)
    server = await asyncio.start_server(link.serve, "127.0.0.1", 0)
    try:
        async with ApiClient(
            ClientConfig(servers=(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}",))
        ) as client:
            yield Claims(client, "default"), link
    finally:
        server.close()
        for end in link.ends:
            end.transport.abort()
        await asyncio.gather(*link.tasks, return_exceptions=True)
