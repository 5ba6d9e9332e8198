"""All clients of a bucket agree on its region and endpoint, and presigned URLs are those of Amazon's SDK."""

import asyncio
import contextlib
import datetime as dt
from unittest import mock
from urllib.parse import parse_qs, urlsplit

import pytest
from botocore.auth import S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from cluster.clock import utc_now
from cluster.data.leases.witness import FIXED_LEASE, TermObjects
from cluster.data.repositories import bucket
from cluster.data.repositories.repository import parse_location
from cluster.snapshots.s3 import S3Access, new_client
from tests.ports import free_port

KEYS = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}


@pytest.mark.parametrize(
    ("field", "method", "headers"),
    [
        ("get_lease", "GET", {}),
        ("put_lease", "PUT", {"Content-Length": "32"}),
        ("put_fixed_lease", "PUT", {"Content-MD5": bucket.content_md5(FIXED_LEASE)}),
    ],
)
def test_the_signature_is_that_of_the_sdk(field, method, headers):
    location = parse_location("s3:s3.eu-west-1.amazonaws.com:443/backups/a+é", KEYS | {"AWS_SESSION_TOKEN": "a/b+c="})
    url = getattr(TermObjects(location, "db-1").witness(dt.datetime(2027, 1, 2, 3, 4, tzinfo=dt.UTC)), field)

    request = AWSRequest(method, "https://s3.eu-west-1.amazonaws.com/backups/a%2B%C3%A9/fencing/db-1/lease", headers)
    with mock.patch("botocore.auth.get_current_datetime", return_value=dt.datetime(2027, 1, 1, tzinfo=dt.UTC)):
        S3SigV4QueryAuth(Credentials("id", "secret", "a/b+c="), "s3", "eu-west-1", expires=7 * 86400).add_auth(request)

    assert urlsplit(url)[:3] == urlsplit(request.url)[:3]
    assert parse_qs(urlsplit(url).query) == parse_qs(urlsplit(request.url).query)


@pytest.mark.parametrize(
    ("host", "configured", "region", "used_host"),
    [
        ("s3.amazonaws.com", "eu-west-1", "eu-west-1", "s3.eu-west-1.amazonaws.com"),
        ("s3.dualstack.us-east-2.amazonaws.com", "eu-west-1", "eu-west-1", "s3.dualstack.eu-west-1.amazonaws.com"),
        ("s3.eu-west-1.amazonaws.com", "", "eu-west-1", ""),
        ("s3.fr-par.scw.cloud", "", "fr-par", ""),
        ("fsn1.your-objectstorage.com", "", "fsn1", ""),
        ("s3.us-west-004.backblazeb2.com", "", "us-west-004", ""),
        ("0123abcd.eu.r2.cloudflarestorage.com", "", "auto", ""),
        ("s3.example.com", "garage", "garage", ""),
    ],
)
def test_restic_fencing_and_the_sdk_agree(monkeypatch, host, configured, region, used_host):
    """Nothing is sent."""
    location = parse_location(f"s3:{host}/backups", KEYS | {"AWS_DEFAULT_REGION": configured})
    url = urlsplit(TermObjects(location, "db-1").witness(utc_now()).get_lease)
    monkeypatch.setenv("AWS_DEFAULT_REGION", "that-of-another-provider")
    access = S3Access(region=configured, access_key_id="id", secret_access_key="secret")

    with contextlib.closing(new_client(f"https://{host}", access)) as client:
        assert location.region == client.meta.region_name == parse_qs(url.query)["X-Amz-Credential"][0].split("/")[2]
        assert (location.region, url.netloc) == (region, used_host or host)
        assert client.meta.endpoint_url == f"https://{url.netloc}"


def test_the_region_that_amazon_names_changes_the_host():
    objects = TermObjects(parse_location("s3:s3.amazonaws.com/backups", KEYS), "db-1", "eu-central-1")
    assert objects.witness(utc_now()).get_lease.startswith("https://s3.eu-central-1.amazonaws.com/backups/")


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
async def test_a_tenant_cannot_name_the_host_itself(host):
    with pytest.raises(bucket.BucketError, match="not permitted"):
        await bucket.request("GET", f"http://{host}:{free_port()}/backups", "")


async def test_a_name_server_that_stops_answering_delays_no_request(monkeypatch):
    answers = asyncio.Queue()

    async def resolve(_resolver, host, port, family):
        if isinstance(answer := await answers.get(), OSError):
            raise answer
        return [{"hostname": host, "host": answer, "port": port, "family": family}]

    async def address() -> str:
        return (await bucket._Resolver().resolve("slow.example.com"))[0]["host"]

    monkeypatch.setattr(bucket.aiohttp.ThreadedResolver, "resolve", resolve)
    monkeypatch.setattr(bucket, "LOOKUP_SECONDS", 0.01)
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.01):
            await address()
    answers.put_nowait("192.0.2.1")
    assert [await address(), await address()] == ["192.0.2.1"] * 2
    for answer, expected in ((OSError("no name server"), "192.0.2.1"), ("192.0.2.2", "192.0.2.2")):
        answers.put_nowait(answer)
        assert await address() == expected
