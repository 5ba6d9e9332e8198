"""Proxy environment variables, interpreted as in Go."""

import pytest

from cluster.net.proxy_environment import proxy_for
from cluster.net.urls import without_credentials

PROXY = {"HTTPS_PROXY": "http://proxy:3128"}


@pytest.mark.parametrize(
    ("no_proxy", "url", "spared"),
    [
        ("", "https://example.com", False),
        ("*", "https://example.com", True),
        ("foo, *", "https://example.com", True),
        ("10.0.0.0/8", "https://10.1.2.3:6443", True),
        ("10.1.2.3", "https://10.1.2.3:6443", True),
        ("10.1.2.3:6443", "https://10.1.2.3:6443", True),
        ("10.1.2.3:443", "https://10.1.2.3:6443", False),
        ("10.1.2", "https://10.1.2.3:6443", False),
        ("10.1.2.3/33", "https://10.1.2.3:6443", False),
        ("fd00::/8", "https://[fd00::1]:6443", True),
        ("fd00::1", "https://[fd00::1]:6443", True),
        ("[fd00::1]:443", "https://[fd00::1]", True),
        ("[fd00::1]:443", "https://[fd00::1]:6443", False),
        ("example.com", "https://a.example.com:6443", True),
        ("EXAMPLE.com , other", "https://Example.COM", True),
        (".example.com", "https://example.com", False),
        ("*.example.com", "https://a.example.com", True),
        ("*example.com", "https://example.com", False),
        ("ample.com", "https://example.com", False),
        ("example.com:443", "https://example.com", True),
        ("example.com:443", "https://example.com:6443", False),
        (".svc", "https://web.shop.svc", True),
        ("münchen.de", "https://xn--mnchen-3ya.de", True),
    ],
)
def test_no_proxy_is_read_as_go_reads_it(no_proxy: str, url: str, spared: bool) -> None:
    for name in ("NO_PROXY", "no_proxy"):
        assert proxy_for(url, {**PROXY, name: no_proxy}) == ("" if spared else "http://proxy:3128")


@pytest.mark.parametrize("host", ["localhost", "127.0.0.1", "127.8.8.8", "[::1]"])
def test_loopback_always_bypasses_proxy(host: str) -> None:
    assert proxy_for(f"https://{host}:6443", PROXY) == ""


def test_proxy_is_per_scheme_and_defaults_to_http() -> None:
    both = {"https_proxy": "secure:1", "HTTP_PROXY": "https://plain:2", "ALL_PROXY": "http://all:3"}
    assert proxy_for("https://example.com", both) == "http://secure:1"
    assert proxy_for("http://example.com", both) == "https://plain:2"
    assert proxy_for("https://example.com", {"ALL_PROXY": "http://all:3", "HTTPS_PROXY": ""}) == ""
    assert proxy_for("https://example.com", {"HTTPS_PROXY": "socks5://s:1080"}) == "socks5://s:1080"


@pytest.mark.parametrize("login", ["", "me@", "me:secret@", "me:se@cret@", "me:se/cret@", "me:1a/b/c@"])
@pytest.mark.parametrize("address", ["proxy", "proxy:3128", "[fd00::1]:3128", "proxy:port"])
def test_a_message_has_the_proxy_without_its_login(login: str, address: str) -> None:
    assert without_credentials(f"via http://{login}{address}: refused") == f"via http://{address}: refused"


@pytest.mark.parametrize("address", ["mirror", "mirror:", "mirror:80", "[fd00::1]", "[fd00::1]:80"])
def test_an_at_sign_in_a_path_is_not_a_login(address: str) -> None:
    assert without_credentials(f"http://{address}/a:b@c") == f"http://{address}/a:b@c"
