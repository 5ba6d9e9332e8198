"""A request can arrive in several packets."""

import asyncio
import json
import re
import ssl
from urllib.parse import urlsplit

from cluster.api.resources import CONFIG_MAPS


async def test_write_whose_body_arrives_in_parts_is_stored(admin):
    server = urlsplit(admin.config.servers[0])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    reader, writer = await asyncio.open_connection(server.hostname, server.port, ssl=context)
    try:
        # The first request authenticates the token, so that the fast path can serve the second.
        for name in ("first", "second"):
            body = json.dumps({"metadata": {"name": name}, "data": {"key": "value"}})
            head = (
                f"POST /api/v1/namespaces/default/configmaps HTTP/1.1\r\nHost: {server.netloc}\r\n"
                f"Authorization: Bearer {admin.config.token}\r\nContent-Type: application/json\r\n"
                f"Content-Length: {len(body)}\r\n\r\n"
            )
            for part in (head, body[:10], body[10:]):
                writer.write(part.encode())
                await admin.request("GET", "/version")  # the server reads the part before it responds to this

            response = await reader.readuntil(b"\r\n\r\n")
            assert response.startswith(b"HTTP/1.1 201 ")
            await reader.readexactly(int(re.search(rb"(?i)content-length: (\d+)", response)[1]))
            assert (await admin.get(CONFIG_MAPS, name, namespace="default"))["data"] == {"key": "value"}
    finally:
        writer.close()
