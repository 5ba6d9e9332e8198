"""The files with which an etcd host reaches the bucket of `etcd.offsite`. Pure."""

import json
from dataclasses import asdict

from inventory.model import ClusterSpec
from inventory.settings.host_file import STORED, HostFile, stored_name

CONFIG = "/etc/kubernetes/etcd-offsite.json"
STORED_CREDENTIALS = f"{STORED}/offsite-credentials"
_CREDENTIALS, _CA = "/etc/kubernetes/etcd-offsite-credentials", "/etc/kubernetes/etcd-offsite-ca.crt"


def url_for(kind: str, url: str) -> str:
    """Federations use a separate prefix, because a federation can have the same name as a cluster."""
    return f"{url.rstrip('/')}/federations" if url and kind == "federation" else url


def offsite_files(spec: ClusterSpec) -> list[HostFile]:
    if (offsite := spec.etcd.offsite) is None:
        return []
    paths = {"credentials": _CREDENTIALS, "ca": offsite.ca and _CA}
    url = url_for(spec.kind, offsite.url)
    config = {**asdict(offsite), **paths, "url": url, "cluster": spec.name, "interval": spec.etcd.snapshot_interval}
    return [
        HostFile(CONFIG, json.dumps(config, indent=1) + "\n"),
        HostFile(_CREDENTIALS, source=STORED_CREDENTIALS, mode="0600"),
        *([HostFile(_CA, source=stored_name(offsite.ca))] if offsite.ca else []),
    ]
