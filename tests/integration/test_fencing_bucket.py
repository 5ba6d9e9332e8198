"""The presigned URLs of a lease work with a server that checks signatures, and are those of Amazon's SDK."""

import asyncio
import base64
import datetime as dt
from unittest import mock
from urllib.parse import parse_qs, urlsplit

import pytest
from botocore.auth import S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from cluster.clock import utc_now
from cluster.fencing import bucket
from cluster.fencing.witness import LEASE, REVOCATION, term_objects
from tests.long_runs import long_run
from tests.s3_server import BUCKET, ENVIRONMENT, seaweedfs


def secret(**values: str) -> dict:
    values = {**ENVIRONMENT, "RESTIC_PASSWORD": "password", **values}
    return {"metadata": {"name": "keys"}, "data": {k: base64.b64encode(v.encode()).decode() for k, v in values.items()}}


@pytest.fixture
def endpoint(tmp_path):
    with seaweedfs(tmp_path, "127.0.0.1") as url:
        yield url


@long_run  # SeaweedFS needs micromamba, which `make test` does not install
@pytest.mark.timeout(300)
async def test_a_node_needs_no_keys_and_reaches_only_its_objects(endpoint, monkeypatch):
    repository, now = f"s3:{endpoint}/{BUCKET}/team+a", utc_now()
    objects = term_objects(repository, secret(), "shop", "db-1")
    with pytest.raises(bucket.BucketError, match="not permitted"):
        await bucket.request("GET", objects.url("GET", LEASE, now), "")
    with pytest.raises(bucket.BucketError, match="not permitted"):
        await bucket.request("GET", objects.url("GET", LEASE, now).replace("127.0.0.1", "localhost"), "")
    monkeypatch.setattr(bucket, "is_permitted", lambda _address: True)
    monkeypatch.setattr(bucket, "TIMEOUT", None)

    assert await bucket.request("GET", objects.url("GET", REVOCATION, now), "") is None
    for content, clock_error in ((b"one", dt.timedelta(hours=23)), (b"two", dt.timedelta(days=-4))):
        await bucket.request("PUT", objects.url("PUT", LEASE, now + clock_error), "", content)
        assert await bucket.request("GET", objects.url("GET", LEASE, now), "") == content

    stamps = set()
    for _ in range(2):  # a replayed object is not the same object
        await asyncio.sleep(1.1)
        await bucket.request("PUT", objects.url("PUT", LEASE, now), "", b"two")
        stamps |= {await bucket.request("GET", objects.url("GET", LEASE, now), "", stamped=True) for _ in range(2)}
    assert len(stamps) == 2

    wrong_key = term_objects(repository, secret(AWS_SECRET_ACCESS_KEY="wrong"), "shop", "db-1")
    for url in (
        wrong_key.url("PUT", LEASE, now),
        objects.url("PUT", LEASE, now).replace(LEASE, REVOCATION),
        objects.url("PUT", LEASE, now - dt.timedelta(days=8)),
    ):
        with pytest.raises(bucket.BucketError, match=r"^the bucket answered a PUT request with HTTP status 403$"):
            await bucket.request("PUT", url, "", b"three")


def test_the_signature_is_that_of_the_sdk():
    keys = secret(AWS_DEFAULT_REGION="", AWS_SESSION_TOKEN="a/b+c=")
    objects = term_objects("s3:s3.eu-west-1.amazonaws.com:443/backups", keys, "shop", "db-1")
    url = objects.url("PUT", LEASE, dt.datetime(2027, 1, 2, 3, 4, tzinfo=dt.UTC))

    request = AWSRequest("PUT", url.partition("?")[0])
    credentials = Credentials(ENVIRONMENT["AWS_ACCESS_KEY_ID"], ENVIRONMENT["AWS_SECRET_ACCESS_KEY"], "a/b+c=")
    with mock.patch("botocore.auth.get_current_datetime", return_value=dt.datetime(2027, 1, 1, tzinfo=dt.UTC)):
        S3SigV4QueryAuth(credentials, "s3", "eu-west-1", expires=7 * 86400).add_auth(request)

    assert parse_qs(urlsplit(url).query) == parse_qs(urlsplit(request.url).query)
