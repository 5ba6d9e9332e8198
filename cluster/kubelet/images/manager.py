"""
Ensure that container images are present according to their pull policy, with backoff after failed pulls.

Messages and reasons match upstream (pkg/kubelet/images), because users and tools search for them.
"""

import asyncio
import re
import time
import weakref
from collections.abc import Awaitable, Callable, Iterable

from cluster.kubelet.backoff import BackOff
from cluster.kubelet.images.pull_secrets import PullSecretError, credentials_for, registry_of
from cluster.kubelet.runtime.interface import ContainerRuntime, ContainerRuntimeError, Image, RegistryCredentials
from cluster.machinery.objects import Object

Recorder = Callable[[str, str, str], None]
"""(type, reason, message): an Event about the container."""
Logins = Callable[[str], Awaitable[list[RegistryCredentials]]]


class ImageError(Exception):
    """The image is unavailable. `reason` appears in the container status; `retry_in` is the delay in seconds."""

    def __init__(self, reason: str, message: str, retry_in: float | None = None) -> None:
        super().__init__(message)
        self.reason, self.message, self.retry_in = reason, message, retry_in


def pull_policy(container: Object) -> str:
    """Return the pull policy, defaulting it for static pods: Always for :latest or no tag, else IfNotPresent."""
    given = container.get("imagePullPolicy")
    if given:
        return str(given)
    last = str(container.get("image", "")).rpartition("/")[2]
    return "IfNotPresent" if "@" in last or (":" in last and not last.endswith(":latest")) else "Always"


MAX_REFERENCE_LENGTH = 1024
"""Above the longest valid reference: a name of 255 characters, a tag of 128 and a digest."""
_PATH = r"[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*"
_DOMAIN = (
    r"(?:[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?(?:\.[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?)*|\[[0-9a-fA-F:]+\])"
)
_REFERENCE = re.compile(
    rf"(?:{_DOMAIN}(?::[0-9]+)?/)?{_PATH}(?:/{_PATH})*"
    r"(?::[\w][\w.-]{0,127})?(?:@[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,})?"
)


def name_error(reference: str) -> str:
    """Return why an image name is invalid, or an empty string. Source: the grammar of distribution/reference."""
    if len(reference) > MAX_REFERENCE_LENGTH:  # the patterns below are not linear
        return "repository name must not be more than 255 characters"
    if _REFERENCE.fullmatch(reference):
        return ""
    first, slash, rest = reference.partition("/")
    path = rest if slash and registry_of(reference) == first else reference
    name = re.split(r":(?=[^/]*$)|@", path)[0]
    if name != name.lower():
        shown = name if slash else f"library/{name}"
        return f"invalid reference format: repository name ({shown}) must be lowercase"
    return "invalid reference format"


class ImagePuller:
    """Pulls images for all pods of the node, with at most one concurrent pull per image."""

    def __init__(self, runtime: ContainerRuntime, clock: Callable[[], float] = time.time) -> None:
        self._runtime, self._clock = runtime, clock
        self._backoff = BackOff()
        self._locks: weakref.WeakValueDictionary[str, asyncio.Lock] = weakref.WeakValueDictionary()
        self._failed: dict[str, float] = {}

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
        if wrong := name_error(reference):
            shown = reference[:MAX_REFERENCE_LENGTH]
            message = f'Failed to apply default image tag "{shown}": couldn\'t parse image name "{shown}": {wrong}'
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
        if present is not None and policy != "Always":
            record("Normal", "Pulled", f'Container image "{reference}" already present on machine')
            return present
        if policy == "Never":
            message = f'Container image "{reference}" is not present with pull policy of Never'
            record("Warning", "ErrImageNeverPull", message)
            raise ImageError("ErrImageNeverPull", message)
        return await self._pull(reference, f"{key}_{reference}", list(secrets), record, logins)

    async def _pull(
        self, reference: str, key: str, secrets: list[Object | None], record: Recorder, logins: Logins | None
    ) -> Image:
        now = self._clock()
        until = self._backoff.wait_until(key, self._failed.get(key, 0.0))
        if until is not None and until > now:
            message = f'Back-off pulling image "{reference}"'
            record("Normal", "BackOff", message)
            raise ImageError("ImagePullBackOff", message, until - now)
        record("Normal", "Pulling", f'Pulling image "{reference}"')
        try:
            async with self._locks.setdefault(reference, asyncio.Lock()):
                image = await self._pull_with_any(reference, secrets, logins)
        except ContainerRuntimeError as error:
            self._failed[key] = self._clock()
            delay = self._backoff.grow(key, self._clock())
            record("Warning", "Failed", f'Failed to pull image "{reference}": {error.message}')
            record("Warning", "Failed", "Error: ErrImagePull")
            raise ImageError("ErrImagePull", error.message, delay) from error
        self._backoff.forget(key)
        self._failed.pop(key, None)
        seconds = self._clock() - now
        size = f"Image size: {image.size} bytes."
        record("Normal", "Pulled", f'Successfully pulled image "{reference}" in {seconds:.3f}s. {size}')
        return image

    async def _pull_with_any(self, reference: str, secrets: list[Object | None], logins: Logins | None) -> Image:
        try:
            known: list[RegistryCredentials | None] = [*credentials_for(reference, secrets)]
        except PullSecretError as error:
            raise ContainerRuntimeError(str(error), "INVALID_ARGUMENT") from error
        known += await logins(reference) if logins is not None else ()
        fault: ContainerRuntimeError | None = None
        for login in (*known, None):
            try:
                image_id = await self._runtime.pull_image(reference, login)
            except ContainerRuntimeError as error:
                fault = fault or error
                continue
            image = await self._runtime.image_status(image_id)
            if image is not None:
                return image
            fault = ContainerRuntimeError(f"image {image_id} was not found after pulling it", "NOT_FOUND")
        raise fault or ContainerRuntimeError(f"cannot pull {reference}")
