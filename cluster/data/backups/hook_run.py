"""Runs the hooks of an application's Pods around the moment at which a backup reads their files."""

from collections.abc import Callable, Collection

from cluster.api.resources import PODS
from cluster.data.applications.changes.session import Session
from cluster.data.applications.hooks import HookError, pods_with_hooks, require_same_processes
from cluster.data.applications.selection import list_all
from cluster.data.backups.history.lines import Consistency
from cluster.data.errors import BackupError
from cluster.machinery.labels import Selector
from cluster.machinery.objects import Object


class HookRun:
    """
    The hooks of one backup. Each phase runs once, however often it is requested.

    With the consistency Hooks, a failure raises BackupError. Otherwise the files are still copied, because an
    application that is too ill for its hook needs a copy most, and `failures` makes that backup inconsistent.
    """

    def __init__(
        self,
        session: Session,
        selector: Selector,
        claims: Collection[str],
        wanted: Consistency | None,
        warn: Callable[[str], None],
    ) -> None:
        self._session, self._selector, self._claims, self._warn = session, selector, claims, warn
        self._is_required, self._is_skipped = wanted is Consistency.HOOKS, wanted is Consistency.STOPPED
        self.pods: list[Object] = []
        """The running Pods that have hooks."""
        self.failures: list[str] = []
        self.has_begun = self._has_ended = False

    async def find(self) -> None:
        self.pods = await self._read()

    async def run_pre(self) -> None:
        if self.has_begun or not self.pods:
            return
        self.has_begun, self.pods = True, await self._read()
        for pod in self.pods:
            try:
                await self._session.run_pre_hook(pod)
            except HookError as error:
                self._fail(error)

    async def run_post(self) -> None:
        if self._has_ended or not self.has_begun:
            return
        self._has_ended = True
        try:
            require_same_processes(self.pods, await self._read())
        except HookError as error:
            self._fail(error)
        for failure in await self._session.run_post_hooks():
            self._fail(failure)

    async def _read(self) -> list[Object]:
        if self._is_skipped:
            return []
        pods = await list_all(self._session.client, PODS, self._session.namespace)
        return pods_with_hooks(pods, self._selector, self._claims, is_required=self._is_required)

    def _fail(self, error: HookError) -> None:
        if error.is_tolerated:
            self._warn(error.why)
        elif self._is_required:
            raise BackupError(error.why, error.next_step) from error
        elif (failure := str(error).rstrip(".")) not in self.failures:
            self.failures.append(failure)
