"""The path of a webhook's URL is cleaned as upstream cleans it. envtest writes two slashes."""

import pytest

from cluster.apiserver.webhooks.client import Address


@pytest.mark.parametrize(
    ("given", "sent"), [("", "/"), ("/", "/"), ("//mutate", "/mutate"), ("/a/./b//", "/a/b/"), ("/a%2Fb", "/a%2Fb")]
)
def test_path_is_cleaned(given: str, sent: str) -> None:
    assert Address.of({"url": f"https://127.0.0.1:9443{given}"}).url == f"https://127.0.0.1:9443{sent}"
