"""A log record (one message and its source) and its plain JSON and GELF encodings."""

import datetime as dt
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from cluster.machinery.memo import KIB, MIB, memoized

LABELS = frozenset(
    {"app", "k8s-app", "component", "release", "tier"}
    | {f"app.kubernetes.io/{name}" for name in ("name", "instance", "component", "part-of", "version")}
)
"""The Pod labels that are attached to records. Sending all would create unbounded fields at the receiver."""


@dataclass(frozen=True, slots=True)
class Source:
    """One container, or one service of the node."""

    cluster: str
    node: str
    namespace: str = ""
    pod: str = ""
    uid: str = ""
    container: str = ""
    image: str = ""
    labels: tuple[tuple[str, str], ...] = ()
    unit: str = ""
    """The systemd unit."""

    @property
    def key(self) -> str:
        """The ordering key: one per Pod or service."""
        return self.uid or f"{self.node}/{self.unit}"


class Record(NamedTuple):
    source: Source
    time: str
    """RFC 3339."""
    stream: str
    text: str
    id: str
    """A stable ID that is the same on every resend."""


def nanoseconds(time: str) -> int:
    """Convert an RFC 3339 time to nanoseconds since the epoch."""
    seconds, _, rest = time.partition(".")
    zone = rest.lstrip("0123456789")
    fraction = rest.removesuffix(zone)[:9]
    return _seconds(seconds + zone) * 10**9 + int(fraction.ljust(9, "0"))


@memoized("log_times", 16 * KIB)
def _seconds(time: str) -> int:
    """Parse the seconds part of a time. Cached because consecutive lines often share it."""
    try:
        moment = dt.datetime.fromisoformat(time)
    except ValueError:
        return 0
    return int((moment if moment.tzinfo else moment.replace(tzinfo=dt.UTC)).timestamp())


@memoized("log_fields", 4 * MIB)
def described(source: Source) -> Mapping[str, Any]:
    """Return the fields that Fluent Bit adds to a line, so that its dashboards work unchanged."""
    if source.unit:
        return {"cluster": source.cluster, "systemd": {"unit": source.unit}, "host": source.node}
    labels = {key.replace(".", "_"): value for key, value in source.labels}
    return {
        "cluster": source.cluster,
        "kubernetes": {
            "namespace_name": source.namespace,
            "pod_name": source.pod,
            "pod_id": source.uid,
            "container_name": source.container,
            "container_image": source.image,
            "host": source.node,
            "labels": labels,
        },
    }


def plain(record: Record) -> dict[str, Any]:
    """Encode a record for the HTTP and OpenSearch outputs."""
    return {"@timestamp": record.time, "message": record.text, "stream": record.stream, **described(record.source)}


@memoized("gelf_fields", 4 * MIB)
def _gelf_fields(source: Source) -> Mapping[str, str]:
    known = {
        "_cluster": source.cluster,
        "_namespace": source.namespace,
        "_pod": source.pod,
        "_pod_uid": source.uid,
        "_container": source.container,
        "_image": source.image,
        "_unit": source.unit,
    }
    labels = {f"_label_{key.replace('/', '_')}": value for key, value in source.labels}
    return {key: value for key, value in (known | labels).items() if value}


def gelf(record: Record) -> dict[str, Any]:
    """Encode a record as GELF 1.1. Graylog rejects an empty short_message."""
    text = record.text
    first = text.partition("\n")[0].strip()
    return {
        "version": "1.1",
        "host": record.source.node,
        "short_message": first or "(empty line)",
        **({"full_message": text} if "\n" in text else {}),
        "timestamp": round(nanoseconds(record.time) / 10**9, 6),
        "level": 3 if record.stream == "stderr" else 6,
        "_stream": record.stream,
        "_record": record.id,
        **_gelf_fields(record.source),
    }
