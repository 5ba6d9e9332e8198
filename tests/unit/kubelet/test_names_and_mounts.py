"""Pod hostnames, recursive read-only mounts and token file ownership."""

import pytest

from cluster.kubelet.containers.environment import PodFacts
from cluster.kubelet.network.name_resolution import HostnameTooLong, sandbox_hostname
from cluster.kubelet.volumes.container_mounts import is_recursive
from cluster.kubelet.volumes.projections import FileSources, volume_files
from cluster.kubelet.volumes.volume import VolumeError


@pytest.mark.parametrize(
    ("spec", "name"),
    [
        ({}, "web-0"),
        ({"hostname": "web"}, "web"),
        ({"hostname": "web", "subdomain": "shop", "setHostnameAsFQDN": True}, "web.shop.ns.svc.cluster.local"),
        ({"hostname": "web", "subdomain": "shop", "hostnameOverride": "www.example.com"}, "www.example.com"),
    ],
)
def test_the_hostname(spec, name):
    assert sandbox_hostname({"metadata": {"name": "web-0", "namespace": "ns"}, "spec": spec}, "cluster.local") == name


def test_too_long_hostname_is_rejected():
    pod = {"metadata": {"name": "w" * 40, "namespace": "ns"}, "spec": {"subdomain": "shop", "setHostnameAsFQDN": True}}
    with pytest.raises(HostnameTooLong, match="64 characters is the max, 66 characters requested"):
        sandbox_hostname(pod, "cluster.local")


@pytest.mark.parametrize(
    ("mount", "supported", "expected"),
    [
        ({}, True, False),
        ({"readOnly": True, "recursiveReadOnly": "IfPossible"}, True, True),
        ({"readOnly": True, "recursiveReadOnly": "IfPossible"}, False, False),
        ({"readOnly": True, "recursiveReadOnly": "Enabled"}, False, "not supported by the runtime"),
        ({"recursiveReadOnly": "Enabled"}, True, "it is not read-only"),
    ],
)
def test_recursive_read_only(mount, supported, expected):
    if isinstance(expected, bool):
        assert is_recursive({"name": "data", **mount}, supported) is expected
    else:
        with pytest.raises(VolumeError, match=expected):
            is_recursive({"name": "data", **mount}, supported)


@pytest.mark.parametrize(
    ("context", "containers", "owner", "mode"),
    [
        ({"runAsUser": 1000}, [{}], 1000, 0o600),
        ({"fsGroup": 10000}, [{}], -1, 0o600),
        ({"runAsUser": 1000, "fsGroup": 10000}, [{}], 1000, 0o600),
        ({}, [{}], -1, 0o644),
        ({"runAsUser": 1000}, [{}, {"securityContext": {"runAsUser": 2}}], -1, 0o644),
    ],
)
def test_projected_token_owner_and_mode(context, containers, owner, mode):
    """With an fsGroup, write_files adds the group permission later."""
    volume = {"name": "t", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}
    spec = {"securityContext": context, "containers": [{"name": f"c{i}", **c} for i, c in enumerate(containers)]}
    sources = FileSources({}.get, {}.get, lambda _: "abc", PodFacts((), (), "n", {}))
    files = volume_files({"metadata": {}, "spec": spec}, volume, sources)
    assert files == {"token": (b"abc", mode, owner)}
