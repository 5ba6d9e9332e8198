"""The volume controllers' Prometheus metrics, with upstream's names and labels."""

import collections
from collections.abc import Callable, Iterable, Sequence

from cluster import prometheus_text
from cluster.api.storage.claims import class_of_claim, class_of_volume, volume_mode
from cluster.api.storage.cloud_volumes import as_csi
from cluster.client.informer import Informer
from cluster.client.metrics import Counter, Histogram, Metric
from cluster.clock import monotonic
from cluster.machinery.objects import Object, key_of

_PLUGINS = {"hostPath": "host-path", "local": "local-volume", "nfs": "nfs", "iscsi": "iscsi", "fc": "fc"}
_BUCKETS = (0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 15.0, 25.0, 50.0, 120.0, 300.0, 600.0)
_OPERATION = ("plugin_name", "operation_name")
_CLAIM = ("namespace", "storage_class", "volume_attributes_class")


class ObjectCount(Metric):
    """A gauge that counts objects at each scrape. `rows` returns the label values of each object."""

    kind = "gauge"

    def __init__(self, name: str, text: str, labels: Sequence[str]) -> None:
        super().__init__(name, text, labels)
        self.rows: Callable[[], Iterable[tuple[str, ...]]] = tuple

    def samples(self) -> list[str]:
        counts = collections.Counter(self.rows())
        return [prometheus_text.sample(self.name, self._label_dict(row), count) for row, count in counts.items()]


VOLUMES = ObjectCount("pv_collector_total_pv_count", "PersistentVolumes.", ("plugin_name", "volume_mode"))
BOUND_VOLUMES = ObjectCount("pv_collector_bound_pv_count", "Bound PersistentVolumes.", ("storage_class",))
UNBOUND_VOLUMES = ObjectCount("pv_collector_unbound_pv_count", "Unbound PersistentVolumes.", ("storage_class",))
BOUND_CLAIMS = ObjectCount("pv_collector_bound_pvc_count", "Bound PersistentVolumeClaims.", _CLAIM)
UNBOUND_CLAIMS = ObjectCount("pv_collector_unbound_pvc_count", "Unbound PersistentVolumeClaims.", _CLAIM)
ATTACHMENTS = ObjectCount(
    "attachdetach_controller_total_volumes", "Desired and actual volume attachments.", ("plugin_name", "state")
)
IN_USE = ObjectCount("storage_count_attachable_volumes_in_use", "Attachable volumes in use.", ("node", "volume_plugin"))
FORCED_DETACHES = Counter(
    "attach_detach_controller_attachdetach_controller_forced_detaches", "Forced detaches.", ("reason",)
)
SECONDS = Histogram("volume_operation_total_seconds", "Duration of volume operations.", _OPERATION, _BUCKETS)
ERRORS = Counter("volume_operation_errors_total", "Volume operations that failed.", _OPERATION)
DEFAULTED_CLAIMS = Counter("retroactive_storageclass_total", "Existing claims that were given the default class.")


def plugin_of(volume: Object) -> str:
    """Return upstream's name for the plugin of a PersistentVolume."""
    spec = as_csi(volume)["spec"]
    if spec.get("csi"):
        return f"kubernetes.io/csi:{spec['csi']['driver']}"
    return next((f"kubernetes.io/{name}" for field, name in _PLUGINS.items() if spec.get(field)), "N/A")


def count_bindings(volumes: Informer, claims: Informer) -> None:
    """Export the `pv_collector` metrics from these caches."""

    def where(informer: Informer, *, bound: bool) -> Iterable[Object]:
        return (obj for obj in informer.list() if ((obj.get("status") or {}).get("phase") == "Bound") == bound)

    def labels(claim: Object) -> tuple[str, ...]:
        return key_of(claim).namespace, class_of_claim(claim), claim["spec"].get("volumeAttributesClassName") or ""

    VOLUMES.rows = lambda: ((plugin_of(volume), volume_mode(volume)) for volume in volumes.list())
    BOUND_VOLUMES.rows = lambda: ((class_of_volume(volume),) for volume in where(volumes, bound=True))
    UNBOUND_VOLUMES.rows = lambda: ((class_of_volume(volume),) for volume in where(volumes, bound=False))
    BOUND_CLAIMS.rows = lambda: map(labels, where(claims, bound=True))
    UNBOUND_CLAIMS.rows = lambda: map(labels, where(claims, bound=False))


class Operations:
    """Measures one kind of operation that spans several reconciles, such as provisioning."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._begun: dict[str, tuple[str, float]] = {}

    def begin(self, key: str, plugin: str) -> None:
        self._begun.setdefault(key, (plugin, monotonic()))

    def end(self, key: str) -> None:
        if (begun := self._begun.pop(key, None)) is not None:
            SECONDS.observe(monotonic() - begun[1], begun[0], self._name)

    def abandon(self, key: str) -> None:
        self._begun.pop(key, None)
