"""The limits on a Pod's huge pages, and the resources that the runtime gets for its sandbox."""

import pytest

from cluster.kubelet.resources.cgroups import CgroupTree
from cluster.kubelet.resources.huge_pages import limit_huge_pages
from cluster.kubelet.resources.requests_and_limits import pod_limits, sandbox_resources

CONTAINER = {"resources": {"limits": {"hugepages-2Mi": "4Mi", "memory": "1000", "cpu": "1"}}}
POD = {"metadata": {"uid": "u"}, "spec": {"containers": [CONTAINER, CONTAINER]}, "status": {"qosClass": "Guaranteed"}}


@pytest.mark.parametrize(
    ("driver", "place", "suffix"),
    [("cgroupfs", "hugetlb/kubepods/podu", "limit_in_bytes"), ("systemd", "kubepods.slice/kubepods-podu.slice", "max")],
)
def test_pod_is_limited_to_the_huge_pages_that_it_requests(tmp_path, driver, place, suffix):
    if suffix == "max":
        (tmp_path / "cgroup.controllers").write_text("hugetlb")
    expected = {f"2MB.{suffix}": "8388608", f"2MB.rsvd.{suffix}": "8388608", f"1GB.{suffix}": "0", "2MB.events": "-"}
    (tmp_path / place).mkdir(parents=True)
    for name in expected:
        (tmp_path / place / f"hugetlb.{name}").write_text("-")
    limit_huge_pages(CgroupTree(tmp_path, driver=driver), POD)
    assert {name: (tmp_path / place / f"hugetlb.{name}").read_text() for name in expected} == expected


def test_overhead_is_in_the_limits_of_the_pod_and_apart_for_the_runtime():
    pod = {**POD, "spec": {**POD["spec"], "overhead": {"cpu": "250m", "memory": "50"}}}
    assert (pod_limits(pod)["cpu"], pod_limits(pod)["memory"]) == (2250, 2050)
    assert [(part.cpu_shares, part.memory_limit) for part in sandbox_resources(pod)] == [(2048, 2000), (256, 50)]
