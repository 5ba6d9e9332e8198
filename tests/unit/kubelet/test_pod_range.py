"""Which sandboxes are outside the node's Pod range."""

import pytest

from cluster.kube_proxy.pod_network.cni_configuration import configuration, write_configuration
from cluster.kubelet.network.pod_range import PodRange, range_in_effect
from cluster.kubelet.runtime.interface import Sandbox

CIDRS = ("10.244.2.0/24", "fd00:2::/64")


@pytest.mark.parametrize(
    ("ips", "created_at", "is_excluded"),
    [
        (("10.244.2.7", "fd00:2::7"), 1, False),
        (("10.244.1.7",), 1, True),
        (("10.244.2.7", "fd00:1::7"), 1, True),
        ((), 1, False),  # the host's network
        (("192.168.0.7",), 9, False),  # a new sandbox would get such an address again
    ],
)
def test_excluded_sandboxes(ips, created_at, is_excluded):
    assert PodRange(CIDRS, 5).excludes(Sandbox("s", "p", "n", "u", 0, True, created_at, ips)) is is_excluded


def test_range_applies_only_when_hanses_configuration_has_it(tmp_path):
    assert range_in_effect(tmp_path / "missing", CIDRS) is None
    write_configuration(tmp_path, configuration(["10.244.1.0/24"], 1500))
    assert range_in_effect(tmp_path, CIDRS) is None
    write_configuration(tmp_path, configuration(CIDRS, 1500))
    assert range_in_effect(tmp_path, CIDRS).cidrs == CIDRS
    assert range_in_effect(tmp_path, ()) is None
    (tmp_path / "05-cilium.conflist").write_text("{}")
    assert range_in_effect(tmp_path, CIDRS) is None
