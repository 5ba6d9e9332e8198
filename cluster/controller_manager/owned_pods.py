"""
Enqueue the owners affected by a Pod change: its current and former controller, or all that select an orphan.

Source: kube-controller-manager, updatePod of pkg/controller/replicaset.
"""

from collections.abc import Callable

from cluster.client.informer import Informer
from cluster.client.workqueue import WorkQueue
from cluster.machinery.labels import Selector, selector_of
from cluster.machinery.objects import Key, Object, controller_of, key_of

SelectorOf = Callable[[Object], Selector]


def set_selector(owner: Object) -> Selector:
    return selector_of(owner["spec"].get("selector"))


class OwnedPods:
    def __init__(self, owners: Informer, queue: WorkQueue[Key], selector: SelectorOf = set_selector) -> None:
        self._owners, self._queue, self._selector = owners, queue, selector

    def follow(self, pods: Informer) -> None:
        pods.add_handler(self._on_add, self._on_update, self._on_delete)

    def _on_add(self, pod: Object) -> None:
        if not self._enqueue_controller(pod):
            self._enqueue_matching_owners(pod)

    def _on_update(self, old: Object, new: Object) -> None:
        moved = _controller_uid(old) != _controller_uid(new)
        if moved:
            self._enqueue_controller(old)
        if self._enqueue_controller(new):
            return
        if moved or old["metadata"].get("labels") != new["metadata"].get("labels"):
            self._enqueue_matching_owners(new)

    def _on_delete(self, pod: Object) -> None:
        self._enqueue_controller(pod)

    def _enqueue_controller(self, pod: Object) -> bool:
        """Enqueue the Pod's controller. Return False for an orphan."""
        reference = controller_of(pod)
        if reference is not None and reference["kind"] == self._owners.resource.kind:
            self._queue.add(Key(key_of(pod).namespace, reference["name"]))
        return reference is not None

    def _enqueue_matching_owners(self, pod: Object) -> None:
        for owner in self._owners.list(key_of(pod).namespace):
            if self._selector(owner).matches(pod["metadata"].get("labels")):
                self._queue.add(key_of(owner))


def _controller_uid(pod: Object) -> str:
    return str((controller_of(pod) or {}).get("uid") or "")
