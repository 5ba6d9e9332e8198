"""
LIST: served from the watch cache if it has the requested revision, otherwise from etcd.

Source of the semantics: the Kubernetes API concepts page, "Semantics for get and list".
"""

from dataclasses import replace
from itertools import islice

from cluster.apiserver.negotiation import OBJECT, View
from cluster.apiserver.reads import representations
from cluster.apiserver.reads.list_cache import Items, ListBodies
from cluster.apiserver.reads.list_options import EXACT, NOT_OLDER_THAN, ListOptions, decode_continue, encode_continue
from cluster.apiserver.reads.selection import Matches, candidates, everything
from cluster.apiserver.registry.kinds import Kind
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import Gone, Timeout
from cluster.store.cacher import Cacher, TooNewError
from cluster.store.encoding import Entry
from cluster.store.object_store import CompactedError, ObjectStore
from cluster.store.watch_cache import cache_key

_STALE_CONTINUE = (
    "The provided continue parameter is too old to display a consistent list result. You can start a new list without "
    "the continue parameter, or use the continue token in this response to retrieve the remainder of the results. "
    "Continuing with the provided token results in an inconsistent list - objects that were created, modified, or "
    "deleted between the time the first chunk was returned and now may show up in the list."
)


class ExpiredContinue(Gone):
    """The continue token's revision was compacted. The response has a token for continuing without consistency."""

    def __init__(self, token: str) -> None:
        super().__init__(_STALE_CONTINUE)
        self._token = token

    @property
    def status(self) -> Object:
        return {**super().status, "metadata": {"continue": self._token}}


class Lister:
    def __init__(self, cache: Cacher, store: ObjectStore) -> None:
        self._cache = cache
        self._store = store
        self.bodies = ListBodies()

    async def body(
        self, kind: Kind, namespace: str, options: ListOptions, matches: Matches, view: View, include: str = ""
    ) -> bytes:
        """Return the response body. Raises Gone, Timeout or BadRequest."""
        if view.shape == OBJECT and is_served_from_cache(options):
            await self.fresh(options.resource_version)
            parts = self.parts(kind, namespace, options, matches)
            if parts is not None:
                return b"".join(parts)
        entries, meta = await self.entries(kind, namespace, options, matches)
        return representations.many(kind, entries, meta, view, include)

    def parts(self, kind: Kind, namespace: str, options: ListOptions, matches: Matches) -> tuple[bytes, ...] | None:
        """Return the body of a list in parts, from the current cache. Return None if objects need conversion."""
        limit = 0 if options.resource_version == "0" else options.limit
        if kind.convert is not None or kind.converts or kind.cache.unreadable:
            return None
        key = (kind.id, namespace, options.label_selector, options.field_selector, limit)

        def make() -> Items:
            entries, meta = self._from_cache(kind, namespace, self._cache.revision, "", limit, matches)
            last = (entries[-1].namespace, entries[-1].name) if meta.continue_token else None
            return Items(representations.join(kind, entries), last, meta.remaining)

        items = self.bodies.get(key, kind.cache.changes, make)
        meta = representations.ListMeta(self._cache.revision, "", items.remaining)
        if items.continue_from is not None:
            meta = replace(meta, continue_token=self._token(meta.revision, namespace, *items.continue_from))
        return kind.list_head, meta.encode(custom=kind.custom), b',"items":[', items.data, b"]}"

    async def entries(
        self, kind: Kind, namespace: str, options: ListOptions, matches: Matches
    ) -> tuple[list[Entry], representations.ListMeta]:
        if kind.converts:
            return await self._list_converted(kind, namespace, options, matches)
        return await self._as_stored(kind, namespace, options, matches)

    async def _list_converted(
        self, kind: Kind, namespace: str, options: ListOptions, matches: Matches
    ) -> tuple[list[Entry], representations.ListMeta]:
        """List a kind that needs webhook conversion. Selectors apply to converted objects, so all must be converted."""
        if matches is everything:
            entries, meta = await self._as_stored(kind, namespace, options, everything)
            return await kind.converted(entries), meta
        unlimited = replace(options, limit=0, match=options.match or (EXACT if _is_page(options) else ""))
        entries, meta = await self._as_stored(kind, namespace, unlimited, everything)
        matching = list(filter(matches, await kind.converted(entries)))
        if not options.limit or len(matching) <= options.limit or options.resource_version == "0":
            return matching, meta
        matching = matching[: options.limit]
        return matching, representations.ListMeta(
            meta.revision, self._token(meta.revision, namespace, matching[-1].namespace, matching[-1].name)
        )

    async def _as_stored(
        self, kind: Kind, namespace: str, options: ListOptions, matches: Matches
    ) -> tuple[list[Entry], representations.ListMeta]:
        if options.continue_token:
            revision, start = decode_continue(options.continue_token)
            # The start key is the last returned key plus NUL, which means "after that key".
            return await self._at(kind, namespace, max(revision, 0), start.rstrip("\0"), options, matches)
        if not is_served_from_cache(options):
            return await self._at(kind, namespace, options.revision, "", options, matches)
        await self.fresh(options.resource_version)
        limit = 0 if options.resource_version == "0" else options.limit
        return self._from_cache(kind, namespace, self._cache.revision, "", limit, matches)

    async def fresh(self, resource_version: str) -> None:
        """
        Wait until the cache satisfies `resource_version`: most recent (""), any ("0") or not older than a version.
        """
        if resource_version == "":
            await self._cache.catch_up()
        elif resource_version != "0":
            try:
                await self._cache.wait_for(int(resource_version))
            except TooNewError as error:
                raise too_new(error) from None

    def _from_cache(
        self, kind: Kind, namespace: str, revision: int, after: str, limit: int, matches: Matches
    ) -> tuple[list[Entry], representations.ListMeta]:
        if kind.cache.unreadable:
            kind.cache.check_readable(namespace)
        start = cache_key(namespace, after) if namespace and after else after
        selected = candidates(kind.cache, namespace, matches, start)
        if matches is not everything:
            selected = filter(matches, selected)
        if not limit:
            return list(selected), representations.ListMeta(revision)
        entries = list(islice(selected, limit))
        if next(selected, None) is None:
            return entries, representations.ListMeta(revision)
        last = entries[-1]
        remaining = 0
        if matches is everything:
            remaining = kind.cache.count(namespace, cache_key(last.namespace, last.name))
        token = self._token(revision, namespace, last.namespace, last.name)
        return entries, representations.ListMeta(revision, token, remaining)

    @staticmethod
    def _token(revision: int, namespace: str, last_namespace: str, last_name: str) -> str:
        start = last_name if namespace else cache_key(last_namespace, last_name)
        return encode_continue(revision, start + "\0")

    async def _at(
        self, kind: Kind, namespace: str, revision: int, after: str, options: ListOptions, matches: Matches
    ) -> tuple[list[Entry], representations.ListMeta]:
        """
        List at one revision: from the cache if the kind has not changed since, otherwise from etcd.

        Compacted revisions always go to etcd, because clients rely on continue tokens expiring.
        """
        if revision and revision > self._cache.revision:
            await self.fresh(str(revision))
        if revision == 0:
            await self._cache.catch_up()
        is_compacted = 0 < revision < self._cache.compacted
        if kind.cache.version <= (revision or self._cache.revision) and not is_compacted:
            return self._from_cache(kind, namespace, revision or self._cache.revision, after, options.limit, matches)
        entries: list[Entry] = []
        start = cache_key(namespace, after) if namespace and after else after
        while True:
            try:
                page = await self._store.list_at(kind.place, namespace, revision, start, options.limit)
            except CompactedError:
                if not options.continue_token:
                    raise Gone("The resourceVersion for the provided list is too old.") from None
                raise ExpiredContinue(encode_continue(-1, after + "\0")) from None
            revision = revision or page.revision
            for at, entry in enumerate(page.entries):
                if matches(entry):
                    entries.append(entry)
                if options.limit and len(entries) == options.limit:
                    rest = page.remaining + len(page.entries) - at - 1
                    if rest == 0:
                        return entries, representations.ListMeta(revision)
                    token = self._token(revision, namespace, entry.namespace, entry.name)
                    return entries, representations.ListMeta(revision, token, rest if matches is everything else 0)
            if page.remaining == 0:
                return entries, representations.ListMeta(revision)
            last = page.entries[-1]
            start = cache_key(last.namespace, last.name)


def is_served_from_cache(options: ListOptions) -> bool:
    """Return whether the list is for the most recent or any state, which the cache can serve."""
    return not options.continue_token and options.match != EXACT and not _is_page(options)


def _is_page(options: ListOptions) -> bool:
    """Return whether a limit is combined with a resourceVersion, which requests exactly that version."""
    return not options.match and bool(options.limit) and options.resource_version not in ("", "0")


def too_new(error: TooNewError) -> Timeout:
    return Timeout(
        f"Timeout: {error}",
        details={"causes": [{"reason": "ResourceVersionTooLarge", "message": "Too large resource version"}]},
        retry_after=1,
    )


__all__ = ["NOT_OLDER_THAN", "ExpiredContinue", "Lister", "too_new"]
