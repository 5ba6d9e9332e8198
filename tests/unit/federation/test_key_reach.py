"""Where a key is tried, for hosts that no test may contact. The soak tests use real servers."""

from urllib.parse import urlsplit

import pytest

from cluster.data.repositories import bucket
from cluster.data.repositories.repository import KEY_ID, SECRET_KEY
from cluster.machinery.objects import Key
from federation.applications.command.keys.choice import bucket_at
from federation.applications.command.keys.holders import Holder
from federation.applications.command.keys.reach import reach_of

FSN, NBG = "fsn1.your-objectstorage.com", "nbg1.your-objectstorage.com"


@pytest.mark.parametrize(
    ("own", "other", "stored", "verdict", "contacted"),
    [
        pytest.param(FSN, NBG, {NBG}, "Wide", {FSN, NBG}, id="another region"),
        pytest.param(FSN, "s3.amazonaws.com", {"s3.amazonaws.com"}, "Limited", {FSN}, id="another provider"),
        pytest.param(FSN, f"{NBG}.test", {f"{NBG}.test"}, "Limited", {FSN}, id="a tenant's host"),
        pytest.param("a.test", "b.test", {"a.test", "b.test"}, "Wide", {"a.test"}, id="a second name"),
        pytest.param("a.test", "b.test", set(), "NotChecked", {"a.test"}, id="no repository yet"),
    ],
)
async def test_a_key_goes_only_to_its_own_server_or_provider(monkeypatch, own, other, stored, verdict, contacted):
    hosts = set()

    async def request(method, url, *_, **__):
        assert method == "GET"
        parts = urlsplit(url)
        hosts.update([parts.hostname] if "Credential=of-shop" in parts.query else [])
        return b"config" if parts.hostname in stored and parts.path == "/wiki/wiki/config" else None

    monkeypatch.setattr(bucket, "request", request)
    shop, wiki = (dict.fromkeys((KEY_ID, SECRET_KEY), name) for name in ("of-shop", "of-wiki"))
    holder = Holder(secret=Key("wiki", "key"), version="1", values=wiki, urls=[f"s3:{other}/wiki"], replaced=())

    reach = await reach_of(bucket_at(f"s3:{own}/shop", shop), "shop", [holder])

    assert (reach.verdict, hosts) == (verdict, contacted)
