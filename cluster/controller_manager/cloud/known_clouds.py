"""The supported cloud providers."""

import functools
import threading

from cluster.controller_manager.cloud.provider import Cloud

_OPENING = threading.Lock()


def open_cloud(name: str, cluster: str, cluster_id: str) -> Cloud:
    """Return the shared cloud client. The first call blocks for about a second on imports. Raises CloudError."""
    with _OPENING:
        return _open(name, cluster, cluster_id)


@functools.cache
def _open(name: str, cluster: str, cluster_id: str) -> Cloud:
    if name != "aws":
        raise ValueError(f"unknown cloud provider {name}")
    from cluster.controller_manager.cloud.aws import AwsCloud

    return AwsCloud(cluster, cluster_id)
