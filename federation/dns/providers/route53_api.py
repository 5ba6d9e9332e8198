"""
The required Route 53 API calls, paced to AWS's limit of five requests per second per account.

boto3 runs in a thread. Credentials come from a file, which is reloaded when it changes, or from boto3's credential
chain (environment, shared files, instance role).
"""

import asyncio
import configparser
import math
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any

import boto3
import botocore.config
import botocore.credentials
import botocore.exceptions

from cluster import text_file
from cluster.clock import monotonic
from cluster.waiting import backoff_delay
from federation.dns.providers.provider import ProviderError

PACE = 0.2  # seconds between calls
TRIES, FIRST_PAUSE = 6, 0.5  # attempts for a throttled call, and the initial delay in seconds, which doubles
PAGE = "300"
_CONFLICT_MESSAGES = (
    "already exists",
    "was not found",
    "do not match",
    "other RRSets exist",
    "conflicts with other records",
)
"""InvalidChangeBatch messages that mean a record exists, is missing or differs."""
_THROTTLED = ("Throttling", "ThrottlingException", "PriorRequestNotComplete", "TooManyRequestsException")


class Rejected(Exception):
    """A rejected change batch. The message names the conflicting record or the invalid input."""

    @property
    def lost_race(self) -> bool:
        """Whether a record differed from the expected state."""
        return any(message in str(self) for message in _CONFLICT_MESSAGES)


class RefusedCall(ProviderError):
    """An error response from Route 53, with its error `code`."""

    def __init__(self, operation: str, code: str, message: str) -> None:
        super().__init__(f"Route53 refuses {operation}: {code}: {message}")
        self.code = code


def _profiles(path: str) -> dict[str, dict[str, str]]:
    """
    Parse a credentials file like botocore, in any editor's encoding. Raises OSError, ValueError, configparser.Error.
    """
    parser = configparser.RawConfigParser()
    parser.read_string(text_file.read(path))
    return {name: dict(parser.items(name)) for name in parser.sections()}


class Route53Api:
    def __init__(self, pace: float = PACE, credentials_file: Path | None = None) -> None:
        # botocore retries broken connections twice. Throttling is handled in `call`.
        config = botocore.config.Config(
            retries={"max_attempts": 2, "mode": "standard"}, connect_timeout=5, read_timeout=15
        )
        self._client: Any = None
        self._credentials_file = credentials_file
        self._read: tuple[int, int] | None = None
        """The version of the credentials file that the client uses."""
        self._config = config
        self._pace = pace
        self._turn = asyncio.Lock()
        self._next = 0.0

    async def call(self, operation: str, **arguments: Any) -> Any:
        """Call the API. Raises Rejected for a conflicting batch, and ProviderError otherwise."""
        for attempt in range(1, TRIES + 1):
            await self._wait_for_turn()
            try:
                return await asyncio.to_thread(self._call, operation, arguments)
            except botocore.exceptions.ClientError as error:
                code, message = error.response["Error"].get("Code", ""), error.response["Error"].get("Message", "")
                if code == "InvalidChangeBatch":
                    raise Rejected(message) from error
                if code not in _THROTTLED:
                    raise RefusedCall(operation, code, message) from error
            except botocore.exceptions.BotoCoreError as error:
                raise ProviderError(f"cannot reach Route53: {error}") from error
            await asyncio.sleep(backoff_delay(attempt, FIRST_PAUSE, math.inf))
        raise ProviderError(f"Route53 is busy: {operation} was throttled {TRIES} times")

    def _call(self, operation: str, arguments: dict[str, Any]) -> Any:
        version = self._version()
        if self._client is None or version != self._read:
            # Route 53 is a global service. The region is needed only for the signature.
            self._client = boto3.client("route53", region_name="us-east-1", config=self._config, **self._credentials())
            self._read = version
        return getattr(self._client, operation)(**arguments)

    def _version(self) -> tuple[int, int] | None:
        if self._credentials_file is None:
            return None
        try:
            info = self._credentials_file.stat()
        except OSError as error:
            raise ProviderError(f"cannot read the credentials in {self._credentials_file}: {error.strerror}") from error
        return info.st_mtime_ns, info.st_ino

    def _credentials(self) -> dict[str, str]:
        """Return the file's credentials, which override the environment. Raises ProviderError without their content."""
        if self._credentials_file is None:
            return {}
        try:
            credentials = botocore.credentials.SharedCredentialProvider(
                str(self._credentials_file), "default", ini_parser=_profiles
            ).load()
        except (botocore.exceptions.BotoCoreError, configparser.Error, ValueError):
            credentials = None
        if credentials is None:
            raise ProviderError(f"{self._credentials_file} has no profile [default] with a key and its secret")
        login = {"aws_access_key_id": credentials.access_key, "aws_secret_access_key": credentials.secret_key}
        return {**login, "aws_session_token": credentials.token} if credentials.token else login

    async def _wait_for_turn(self) -> None:
        async with self._turn:
            now = monotonic()
            wait = self._next - now
            self._next = max(now, self._next) + self._pace
        if wait > 0:
            await asyncio.sleep(wait)

    async def record_sets(self, zone_id: str) -> AsyncIterator[dict[str, Any]]:
        """Yield all record sets of a zone, following pagination."""
        start: dict[str, str] = {}
        while True:
            page = await self.call("list_resource_record_sets", HostedZoneId=zone_id, MaxItems=PAGE, **start)
            for record_set in page["ResourceRecordSets"]:
                yield record_set
            if not page["IsTruncated"]:
                return
            start = {"StartRecordName": page["NextRecordName"], "StartRecordType": page["NextRecordType"]}
            if page.get("NextRecordIdentifier"):
                start["StartRecordIdentifier"] = page["NextRecordIdentifier"]

    async def zones(self, name: str) -> Sequence[dict[str, Any]]:
        """Return the public and private hosted zones with exactly this name. The API lists zones in name order."""
        wanted, matching = f"{name}.", []
        start: dict[str, str] = {"DNSName": wanted}
        while True:
            page = await self.call("list_hosted_zones_by_name", **start)
            on_page = [zone for zone in page["HostedZones"] if zone["Name"] == wanted]
            matching += on_page
            if not page.get("IsTruncated") or len(on_page) < len(page["HostedZones"]):
                return matching
            start = {"DNSName": page["NextDNSName"], "HostedZoneId": page["NextHostedZoneId"]}
