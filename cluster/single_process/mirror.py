"""An informer that follows another informer, so that the components of one process share one watch and its objects."""

import asyncio
from collections.abc import Callable

from cluster.client.informer import Informer
from cluster.machinery.objects import Object, key_of


class Mirror(Informer):
    """
    The objects of `source` that `selects` accepts, with separate handlers and indexes.

    A component that fails is restarted with a new Mirror, so its old handlers do not stay on the source.
    """

    def __init__(self, source: Informer, selects: Callable[[Object], bool] = lambda _: True) -> None:
        super().__init__(source._client, source.resource)
        self._source = source
        self._selects = selects

    @property
    def is_watching(self) -> bool:
        return self.has_synced and self._source.is_watching

    async def _keep_current(self) -> None:
        source = self._source
        await source.wait_synced()
        self._replace_all({key_of(obj): obj for obj in source.list() if self._selects(obj)})
        self._advance(source.last_version)
        self._synced.set()
        with source.followed(self._changed, self._deleted, self._advance):
            await asyncio.get_running_loop().create_future()

    def _changed(self, obj: Object) -> None:
        self.catching_up = self._source.catching_up
        if self._selects(obj):
            self._put(key_of(obj), obj)
        else:
            self._remove(key_of(obj), None)  # as in a watch with a selector, handlers get the last state that matched
        self.catching_up = False

    def _deleted(self, obj: Object) -> None:
        self.catching_up = self._source.catching_up
        self._remove(key_of(obj), obj)
        self.catching_up = False
