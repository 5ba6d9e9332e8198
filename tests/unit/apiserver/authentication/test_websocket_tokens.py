"""A token that a browser sends as a WebSocket subprotocol must not reach the backend of a proxy."""

import pytest
from multidict import CIMultiDict

from cluster.apiserver.proxy.headers import onward
from cluster.apiserver.requests import WEBSOCKET_TOKEN_PREFIX

TOKEN, PROTOCOL = WEBSOCKET_TOKEN_PREFIX + "c2VjcmV0", "v4.channel.k8s.io"


@pytest.mark.parametrize(
    ("offered", "forwarded"),
    [([f"{TOKEN}, {PROTOCOL}"], [PROTOCOL]), ([PROTOCOL, TOKEN], [PROTOCOL]), ([TOKEN], []), (["a", "b"], ["a", "b"])],
)
def test_token_is_not_forwarded(offered, forwarded):
    headers = CIMultiDict(("Sec-WebSocket-Protocol", value) for value in offered)

    assert onward(headers, "").getall("Sec-WebSocket-Protocol", []) == forwarded
