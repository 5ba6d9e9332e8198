"""The restic repository through which a move copies claims that have no instant copies."""

import contextlib
import socket
from pathlib import Path

from cluster.api.resources import SECRETS
from cluster.data.copies.copiers.staging import delete_temporary_repository, has_room, temporary_repository
from cluster.data.repositories.repository import Bucket, Directory, Repository, declared_password, declared_repository
from cluster.data.waiting import wait_until
from cluster.machinery.objects import labels_of
from cluster.machinery.status_errors import NotFound
from federation.applications.operations.moves.state import MoveState
from federation.migration.promote import Refused

STAGING = "federation.hanse.io/move-credentials"
"""Label of a Secret that is deleted when its move ends."""


class Staging:
    """Every method raises Refused, BackupError, ApiError or OSError."""

    def __init__(self, state: MoveState) -> None:
        self._state, self._settings = state, state.settings
        self._federation, self._namespace = state.context.federation, state.context.operation.key.namespace

    def _folder(self) -> Path:
        """Return the folder of the temporary repository, which is used unless the user has provided one."""
        if (directory := self._state.context.environment.directory) is None:
            raise Refused("the controller manager has no --move-directory for a temporary repository: use --repository")
        return directory / f"{self._state.request.namespace}-{self._state.record.id}"

    async def open_repository(self) -> Repository:
        """Return the move's repository. A temporary one is created, and its host is recorded."""
        if (declared := self._settings.repository) is None:
            folder, host = self._folder(), socket.gethostname()
            if self._state.record.host not in ("", host) and not self._state.record.returned:
                await self._state.report(
                    f"Warning: the copy begins again. Delete {folder} on {self._state.record.host}."
                )
            await self._state.update(host=host)
            return temporary_repository(folder)
        secret = {}

        async def obstacle() -> str:  # the command creates the Secret after its owner
            try:
                secret.update(await self._federation.get(SECRETS, declared.secret_name, namespace=self._namespace))
            except NotFound:
                return f"Secret {self._namespace}/{declared.secret_name} does not exist"
            return ""

        await wait_until(obstacle, min(self._state.seconds, 30))
        if declared.url.startswith("s3:"):
            repository = declared_repository(declared.url, secret)
        else:
            repository = Repository(Directory(Path(declared.url)), declared_password(secret))
        return repository.of(f"move-{self._state.record.id}")

    async def location(self) -> str:
        location = (await self.open_repository()).location
        return str(location) if isinstance(location, Bucket) else f"{location} on {socket.gethostname()}"

    async def require_room(self) -> None:
        if self._settings.repository is None and not has_room(self._folder()):
            raise Refused(f"less than 1 GiB is free for the repository {await self.location()}: use --repository")

    async def remove(self) -> None:
        """Delete the temporary repository."""
        state = self._state
        if self._settings.repository is not None or not state.record.claims.groups:
            return
        if state.record.host not in ("", socket.gethostname()):
            await state.report(f"Warning: the repository {self._folder()} on {state.record.host} is left. Delete it.")
        if state.context.environment.directory is not None:
            delete_temporary_repository(self._folder())

    async def delete_credentials(self) -> None:
        if declared := self._settings.repository:
            with contextlib.suppress(NotFound):
                secret = await self._federation.get(SECRETS, declared.secret_name, namespace=self._namespace)
                if labels_of(secret).get(STAGING) == self._state.context.operation.uid:
                    await self._federation.delete(SECRETS, declared.secret_name, namespace=self._namespace)
