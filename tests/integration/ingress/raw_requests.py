"""Send requests through HAProxy without normalizing them, and the fallback certificate for such tests."""

import datetime as dt
from dataclasses import dataclass

from multidict import CIMultiDictProxy
from yarl import URL

from cluster.ingress.service import fallback_certificate
from tests.integration.ingress.conftest import IPV4, Front

NOW = dt.datetime.now(dt.UTC)
OWN = fallback_certificate(NOW)


@dataclass
class Response:
    status: int
    headers: CIMultiDictProxy[str]
    text: str


async def send(front: Front, url: str, method: str = "GET", data: object = None, **headers: str) -> Response:
    """Send a request for `HOST/PATH` without normalizing the path."""
    host, _, path = url.partition("/")
    target = URL(f"http://{IPV4}:{front.port}/{path}", encoded=True)
    request_headers = {"Host": host, "Connection": "close", **headers}
    async with front.session.request(
        method, target, headers=request_headers, data=data, allow_redirects=False
    ) as response:
        return Response(response.status, response.headers, await response.text())


async def seen(front: Front, *urls: str) -> list[str | int]:
    """Return what the Pod received for each URL, or the status if it is not 200."""
    responses = [await send(front, url) for url in urls]
    return [response.text if response.status == 200 else response.status for response in responses]
