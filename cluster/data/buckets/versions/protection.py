"""
Finds out whether a repository's own keys could destroy its backups for good.

S3 cannot be asked what keys may do. Each trial is therefore a request that has no effect if it is permitted: it deletes
an object that does not exist, or sets a configuration that cannot be parsed.
"""

from dataclasses import dataclass, replace
from enum import StrEnum
from http import HTTPStatus

from cluster.clock import utc_now
from cluster.data.buckets.versions.settings import PARTS, days_kept, why_unversioned
from cluster.data.repositories.bucket import BucketError, Response, content_md5, send
from cluster.data.repositories.presigning import presigned
from cluster.data.repositories.repository import Bucket
from cluster.wording import pluralize

_MAX_DOCUMENT = 2**18
_MALFORMED = b"<Hanse only checks whether this request is permitted <"
_SETTINGS = {
    "versioning": "suspend versioning (s3:PutBucketVersioning)",
    "lifecycle": "add a lifecycle rule (s3:PutLifecycleConfiguration)",
    "policy": "change the bucket's policy (s3:PutBucketPolicy)",
}
_FORCE = "x-minio-force-delete"
_ABSENT = "hanse-absent"
"""No object has this name. Some servers leave a delete marker for it."""


class Verdict(StrEnum):
    """The values are reasons of the condition VersionsProtected."""

    PROTECTED = "Protected"
    NOT_VERSIONED = "NotVersioned"
    DESTRUCTIBLE = "KeysCanDestroy"
    NOT_CHECKED = "NotChecked"


@dataclass(frozen=True, slots=True)
class Protection:
    verdict: Verdict
    message: str

    @classmethod
    def not_checked(cls, why: str) -> "Protection":
        message = f"Whether the repository's keys can destroy the backups was not checked: {why.rstrip('.')}."
        return cls(Verdict.NOT_CHECKED, message)


async def check_protection(repository: Bucket) -> Protection:
    """One way to destroy versions decides the result, even if another one could not be tried."""
    trials = _Trials(repository)
    try:
        # This comes first, so that a server that is not S3 gets no other request.
        if why := why_unversioned(await trials.read_versioning(), trials.prefix):
            return Protection(Verdict.NOT_VERSIONED, f"The repository's keys can destroy the backups, because {why}.")
        await trials.delete_version()
        await trials.delete_by_force()
        for setting in _SETTINGS:
            await trials.change(setting)
        days = await trials.read_lifecycle()
    except (BucketError, ValueError) as error:
        trials.doubts.append(str(error))
        days = None
    if days == 0:
        trials.ways.append("make a lifecycle rule delete versions without a delay")
    if trials.ways:
        message = f"The repository's keys can destroy the backups, because they can {', and '.join(trials.ways)}."
        return Protection(Verdict.DESTRUCTIBLE, message)
    if trials.doubts:
        return Protection.not_checked(trials.doubts[0])
    kept = f"which are kept for {pluralize(days, 'day')}" if days else "and no lifecycle rule deletes them"
    return Protection(Verdict.PROTECTED, f"The repository's keys cannot destroy old versions, {kept}.")


class _Trials:
    """Each trial adds to `ways` or to `doubts`, unless the server has denied it. They raise BucketError."""

    def __init__(self, repository: Bucket) -> None:
        endpoint, name, self.prefix = repository.parts
        self._bucket, self._region = replace(repository, url=f"{endpoint}/{name}"), ""
        self.ways: list[str] = []
        self.doubts: list[str] = []

    async def read_versioning(self) -> bytes:
        response = await self._send("GET", "", {"versioning": ""})
        if response.status != HTTPStatus.OK and (region := response.rejection().region):
            self._region = region
            response = await self._send("GET", "", {"versioning": ""})
        return _content(response, "s3:GetBucketVersioning")

    async def read_lifecycle(self) -> int | None:
        response = await self._send("GET", "", {"lifecycle": ""})
        if response.code == "NoSuchLifecycleConfiguration":
            return None
        return days_kept(_content(response, "s3:GetLifecycleConfiguration"), self.prefix)

    async def delete_version(self) -> None:
        """Object Lock is no substitute for denying this: it ends for an object that later backups still need."""
        for folder in (part for part in PARTS if part.endswith("/")):
            response = await self._send("DELETE", f"{self.prefix}{folder}{_ABSENT}", {"versionId": "null"})
            if _is_accepted(response):
                self.ways.append("delete versions (s3:DeleteObjectVersion)")
                return
            self._expect_denial(response)

    async def delete_by_force(self) -> None:
        """With this header, MinIO deletes all versions and asks only for s3:DeleteObject. Other servers ignore it."""
        name = f"{self.prefix}data/{_ABSENT}"
        response = await self._send("DELETE", name, {}, {_FORCE: "true"})
        if not _is_accepted(response):
            if response.status != HTTPStatus.BAD_REQUEST or b"force-delete is forbidden" not in response.content:
                self._expect_denial(response)
            return
        response = await self._send("DELETE", name, {}, {_FORCE: "neither"})
        if not _is_accepted(response):
            self.ways.append("use MinIO's forced deletion, which only a bucket with Object Lock rejects")

    async def change(self, setting: str) -> None:
        digest = {"content-md5": content_md5(_MALFORMED)}
        response = await self._send("PUT", "", {setting: ""}, digest, _MALFORMED)
        if not response.code.startswith("Malformed"):
            self._expect_denial(response)
            return
        # The answer proves the permission only if the server checks permissions before it parses.
        unsigned = response.url.with_query({setting: ""})
        if (await send("PUT", str(unsigned), self._bucket.ca, _MALFORMED, digest)).code.startswith("Malformed"):
            self.doubts.append(f"the server does not show whether the keys can {_SETTINGS[setting]}")
        else:
            self.ways.append(_SETTINGS[setting])

    def _expect_denial(self, response: Response) -> None:
        if not _is_denied(response):
            self.doubts.append(str(response.rejection()))

    async def _send(
        self,
        method: str,
        name: str,
        arguments: dict[str, str],
        headers: dict[str, str] | None = None,
        body: bytes = b"",
    ) -> Response:
        url = presigned(self._bucket, method, name, utc_now(), headers or {}, self._region, arguments=arguments)
        return await send(method, url, self._bucket.ca, body, headers, _MAX_DOCUMENT)


def _is_accepted(response: Response) -> bool:
    return response.status < HTTPStatus.MULTIPLE_CHOICES or response.code in ("NoSuchKey", "NoSuchVersion")


def _is_denied(response: Response) -> bool:
    return (response.status, response.code) == (HTTPStatus.FORBIDDEN, "AccessDenied")


def _content(response: Response, permission: str) -> bytes:
    if _is_denied(response):
        raise BucketError(f"the keys need {permission}")
    if response.status != HTTPStatus.OK:
        raise response.rejection()
    return response.content
