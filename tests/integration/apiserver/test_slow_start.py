"""Several servers of a new cluster start together, on hosts so slow that their caches lag behind etcd."""

from cluster.apiserver.registry.registry import Registry
from cluster.store.cacher import Cacher, TooNewError
from tests.integration.conftest import serving


async def test_a_server_that_loses_the_race_for_an_object_waits_for_its_cache(api, etcd_url, tmp_path, monkeypatch):
    get, wait_for, missed, timeouts = Registry.get, Cacher.wait_for, [], []

    def not_seen_yet(registry, resource, namespace, name):
        if (resource.plural, name) == ("namespaces", "kube-public") and not missed:
            missed.append(name)
            return None
        return get(registry, resource, namespace, name)

    async def lagging(cache, revision, *arguments):
        if missed and not timeouts and cache is not api.server.cache:
            timeouts.append(revision)
            raise TooNewError(revision, cache.revision)
        await wait_for(cache, revision, *arguments)

    monkeypatch.setattr(Registry, "get", not_seen_yet)
    monkeypatch.setattr(Cacher, "wait_for", lagging)
    async with serving(etcd_url, tmp_path / "second") as second:
        assert ((await second.call("GET", "/readyz"))[0], len(timeouts)) == (200, 1)
