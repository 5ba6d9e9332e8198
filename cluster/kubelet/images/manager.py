"""
Ensure that container images are present according to their pull policy, with backoff after failed pulls.

A Pod uses an image that is already on the node only if verification.py allows it. Otherwise it must pull the image.
Messages and reasons match upstream (pkg/kubelet/images), because users and tools search for them.
"""

import asyncio
import logging
import weakref
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path

from cluster.api.image_references import MAX_REFERENCE_LENGTH, name_error, repository_of, stored_name
from cluster.clock import unix_time
from cluster.kubelet.backoff import FORGET_AFTER_SECONDS, BackOff
from cluster.kubelet.configuration import KubeletSettings
from cluster.kubelet.images.pull_records import UNKNOWN_OUTCOME, PullRecords
from cluster.kubelet.images.pull_secrets import Login, PullSecretError, credentials_for
from cluster.kubelet.images.verification import MAX_MATCHED_SOURCES, VerificationPolicy, matching_source
from cluster.kubelet.runtime.interface import ContainerRuntime, ContainerRuntimeError, Image
from cluster.machinery.objects import Object
from cluster.net.grpc.errors import rpc_error

log = logging.getLogger(__name__)

Recorder = Callable[[str, str, str], None]
"""(type, reason, message): an Event about the container."""
Logins = Callable[[str], Awaitable[list[Login]]]


class ImageError(Exception):
    """The image is unavailable. `reason` appears in the container status; `retry_in` is the delay in seconds."""

    def __init__(self, reason: str, message: str, retry_in: float | None = None) -> None:
        super().__init__(message)
        self.reason, self.message, self.retry_in = reason, message, retry_in


def pull_policy(container: Object) -> str:
    """Return the pull policy, defaulting it for static pods: Always for :latest or no tag, else IfNotPresent."""
    policy = container.get("imagePullPolicy")
    if policy:
        return str(policy)
    last = str(container.get("image", "")).rpartition("/")[2]
    return "IfNotPresent" if "@" in last or (":" in last and not last.endswith(":latest")) else "Always"


class _Credentials:
    """A pod's credentials for one image. They are looked up at most once, because that can run a plugin."""

    def __init__(self, reference: str, secrets: list[Object | None], providers: Logins | None) -> None:
        self._reference, self._secrets, self._providers = reference, secrets, providers
        self._logins: list[Login] | None = None

    async def logins(self) -> list[Login]:
        """Raises PullSecretError."""
        if self._logins is None:
            self._logins = credentials_for(self._reference, self._secrets)
            self._logins += await self._providers(self._reference) if self._providers is not None else ()
        return self._logins


class ImagePuller:
    """Pulls images for all pods of the node, with at most one concurrent pull per image."""

    def __init__(
        self, runtime: ContainerRuntime, settings: KubeletSettings, clock: Callable[[], float] = unix_time
    ) -> None:
        self._runtime, self._clock = runtime, clock
        self._records = PullRecords(Path(settings.root_dir) / "hanse_image_pulls")
        self._policy = VerificationPolicy(settings.image_verification_policy, settings.image_verification_allowlist)
        self._backoff = BackOff()
        self._locks: weakref.WeakValueDictionary[str, asyncio.Lock] = weakref.WeakValueDictionary()
        self._failed: dict[str, tuple[float, str]] = {}
        """The time and message of the last failure, by pod and image."""

    async def prune(self) -> None:
        """Forget removed images and old failures. Raises ContainerRuntimeError or OSError."""
        for key, (failed_at, _) in list(self._failed.items()):
            if self._clock() - failed_at > FORGET_AFTER_SECONDS:
                self._forget_failure(key)
        await self._records.prune(self._runtime.list_images)

    async def ensure(
        self,
        container: Object,
        key: str,
        secrets: Iterable[Object | None],
        record: Recorder,
        logins: Logins | None = None,
    ) -> Image:
        """
        Return a container's image, pulling it if the policy requires. Raises ImageError.

        `key` identifies the pod for the backoff. `logins` returns the node's own credentials for an image, which are
        tried after those of the pull secrets.
        """
        reference, policy = str(container.get("image") or ""), pull_policy(container)
        if problem := name_error(reference):
            shown = reference[:MAX_REFERENCE_LENGTH]
            message = f'Failed to apply default image tag "{shown}": couldn\'t parse image name "{shown}": {problem}'
            record("Warning", "InspectFailed", message)
            raise ImageError("InvalidImageName", message)
        try:
            present = await self._runtime.image_status(reference)
        except ContainerRuntimeError as error:
            if error.code in ("UNAVAILABLE", "DEADLINE_EXCEEDED"):
                raise
            message = f'Failed to apply default image tag "{reference}": {error.message}'
            record("Warning", "InspectFailed", message)
            raise ImageError("InvalidImageName", message) from error
        credentials = _Credentials(reference, list(secrets), logins)
        if present is not None and policy != "Always" and await self._may_use(reference, present, credentials):
            message = f'Container image "{reference}" already present on machine and can be accessed by the pod'
            record("Normal", "Pulled", message)
            return present
        if policy == "Never":  # the same message for an image that the pod may not use, which hides its presence
            message = f'Container image "{reference}" is not present with pull policy of Never'
            record("Warning", "ErrImageNeverPull", message)
            raise ImageError("ErrImageNeverPull", message)
        return await self._pull(reference, f"{key}_{reference}", credentials, record)

    async def _may_use(self, reference: str, image: Image, credentials: _Credentials) -> bool:
        """Return whether the pod may use an image on the node without a pull that verifies its credentials."""
        pulled, repository = self._records.find(image), repository_of(reference)
        preloaded = self._records.is_preloaded(image, repository)
        if repository in pulled.public or self._policy.exempts(reference, preloaded=preloaded):
            return True
        if not (recorded := pulled.sources.get(repository)):
            return False
        try:
            source = matching_source((login.source for login in await credentials.logins()), recorded)
        except PullSecretError:
            return False  # the pull reports it
        if source is not None and len(recorded) < MAX_MATCHED_SOURCES:
            try:
                await self._records.add(reference, image, source)
            except OSError as error:
                log.warning("cannot record the use of image %s: %s", reference, error)
        return source is not None

    async def _pull(self, reference: str, key: str, credentials: _Credentials, record: Recorder) -> Image:
        began = self._clock()
        failed_at, failure = self._failed.get(key, (0.0, ""))
        until = self._backoff.wait_until(key, failed_at)
        if until is not None and until > began:
            message = f'Back-off pulling image "{reference}"'
            record("Normal", "BackOff", message)
            raise ImageError("ImagePullBackOff", f"{message}: ErrImagePull: {failure}", until - began)
        record("Normal", "Pulling", f'Pulling image "{reference}"')
        try:
            async with self._locks.setdefault(stored_name(reference), asyncio.Lock()):
                turn_began = self._clock()
                image = await self._pull_and_record(reference, credentials)
        except ContainerRuntimeError as error:
            message = rpc_error(error.code, error.message) if error.code == "NOT_FOUND" else error.message
            self._failed[key] = (self._clock(), message)
            delay = self._backoff.grow(key, self._clock())
            record("Warning", "Failed", f'Failed to pull image "{reference}": {message}')
            raise ImageError("ErrImagePull", message, delay) from error
        self._forget_failure(key)
        pulling, in_total = (_duration(self._clock() - since) for since in (turn_began, began))
        details = f"in {pulling} ({in_total} including waiting). Image size: {image.size} bytes."
        record("Normal", "Pulled", f'Successfully pulled image "{reference}" {details}')
        return image

    def _forget_failure(self, key: str) -> None:
        self._backoff.forget(key)
        self._failed.pop(key, None)

    async def _pull_and_record(self, reference: str, credentials: _Credentials) -> Image:
        try:
            logins = await credentials.logins()
        except PullSecretError as error:
            raise ContainerRuntimeError(str(error), "INVALID_ARGUMENT") from error
        present = await self._runtime.image_status(reference)
        try:
            async with self._records.pulling(reference, present):
                image, login = await self._pull_with_any(reference, logins)
                await self._records.add(reference, image, login.source if login else None)
        except OSError as error:
            raise ContainerRuntimeError(f"cannot record the pull: {error}") from error
        return image

    async def _pull_with_any(self, reference: str, logins: list[Login]) -> tuple[Image, Login | None]:
        faults: list[ContainerRuntimeError] = []
        for login in (*logins, None):
            try:
                image_id = await self._runtime.pull_image(reference, login)
            except ContainerRuntimeError as error:
                faults.append(error)
                continue
            if (image := await self._runtime.image_status(image_id)) is not None:
                return image, login
            faults.append(ContainerRuntimeError(f"image {image_id} was not found after pulling it", "NOT_FOUND"))
        raise next((fault for fault in faults if fault.code in UNKNOWN_OUTCOME), faults[0])


def _duration(seconds: float) -> str:
    """Format whole milliseconds as Go does: `120ms`, `1.5s`, `1m2.003s`."""
    minutes, milliseconds = divmod(max(int(seconds * 1000), 0), 60_000)
    if not minutes and 0 < milliseconds < 1000:
        return f"{milliseconds}ms"
    return f"{minutes}m{milliseconds / 1000:g}s" if minutes else f"{milliseconds / 1000:g}s"
