"""Lists and watches that use an index return what a scan of all objects returns, with less work."""

import random

import orjson
import pytest

from cluster.api.resources import PODS
from cluster.api.selectable_fields import selectable_fields
from cluster.apiserver.reads import selection
from cluster.machinery.field_selectors import FieldSelector
from cluster.store.encoding import Entry
from cluster.store.watch_cache import WatchCache

SELECTORS = [
    "spec.nodeName=n1", "spec.nodeName==n2,status.phase!=Failed", "spec.nodeName=", "spec.nodeName!=n1",
    "spec.nodeName=n1,spec.nodeName=n2", "spec.nodeName=n1,spec.nodeName!=n1", "metadata.name=p1",
    "metadata.name=p2,spec.nodeName=n1", "metadata.name=p1,metadata.name=p2", "metadata.name=a/p1", "metadata.name=",
]  # fmt: skip


def pod(namespace, name, node, revision, phase="Running"):
    metadata = {"name": name, "namespace": namespace}
    spec = {"nodeName": node} if node else {}
    obj = {"kind": "Pod", "apiVersion": "v1", "metadata": metadata, "spec": spec, "status": {"phase": phase}}
    return Entry(orjson.dumps(obj), revision)


@pytest.mark.parametrize("text", SELECTORS)
def test_indexed_selection_equals_a_scan(text):
    def selected(entry):
        return entry is not None and FieldSelector.parse(text).matches(selectable_fields(PODS, entry.decode()))

    chance, cache, matches = random.Random(1), WatchCache("pods"), selection.build(PODS, "", text)
    offered, changes, resets = [], [], []
    selection.subscribe(cache, matches, offered.append, lambda: resets.append(1))
    cache.subscribe(changes.append, lambda: None)
    for revision in range(2, 300):
        namespace, name = chance.choice("ab"), f"p{chance.randrange(5)}"
        if revision == 150:
            cache.load({"a/p1": pod("a", "p1", "n1", revision)}, revision)
        elif chance.random() < 0.3:
            cache.remove(f"{namespace}/{name}", revision)
        else:
            node, phase = chance.choice(["", "n1", "n2"]), chance.choice(["Running", "Failed"])
            cache.put(f"{namespace}/{name}", pod(namespace, name, node, revision, phase))
        scope, after = chance.choice(["", "a"]), chance.choice(["", "a/p1", "b/p0"])
        matching = filter(matches, selection.candidates(cache, scope, matches, after))
        assert list(matching) == list(filter(selected, cache.entries(scope, after)))
    relevant = [change for change in changes if selected(change.entry) or selected(change.old)]
    assert [change for change in offered if change in relevant] == relevant
    assert resets == [1]


def test_a_node_is_offered_only_its_own_pods_until_it_stops_watching():
    cache, offered = WatchCache("pods"), []
    selectors = [selection.build(PODS, "", f"spec.nodeName=n{at}") for at in range(50)]
    stops = [selection.subscribe(cache, selector, offered.append, lambda: None) for selector in selectors]
    for at in range(200):
        cache.put(f"a/p{at}", pod("a", f"p{at}", f"n{at % 50}", at + 2))
    assert len(offered) == 200
    assert len(list(selection.candidates(cache, "", selectors[7]))) == 4
    for stop in stops * 2:
        stop()
    cache.remove("a/p1", 300)
    assert len(offered) == 200
