"""Limit the huge pages of each Pod to its requests. Source: upstream pkg/kubelet/cm. Blocking."""

import re

from cluster.kubelet.resources.cgroups import CgroupTree
from cluster.kubelet.resources.requests_and_limits import parse_amount, pod_requests
from cluster.machinery.objects import Object

_LIMIT_FILE = re.compile(r"hugetlb\.(\d+[KMG])B\.(rsvd\.)?(max|limit_in_bytes)")
"""With the limit on reservations, mmap fails. Otherwise the process gets SIGBUS when it touches a page."""


def limit_huge_pages(cgroups: CgroupTree, pod: Object) -> None:
    """
    Set the limits on the Pod's existing cgroup; 0 for the sizes that it does not request. Raises OSError.

    Without the hugetlb controller there is nothing to set. By default, containerd does not limit single containers.
    """
    requested = {
        parse_amount(name.removeprefix("hugepages-")): amount
        for name, amount in pod_requests(pod).items()
        if name.startswith("hugepages-")
    }
    hierarchy = cgroups.mount if cgroups.version == 2 else cgroups.mount / "hugetlb"
    for file in (hierarchy / cgroups.place_of(pod)).glob("hugetlb.*"):
        if limit := _LIMIT_FILE.fullmatch(file.name):
            file.write_text(str(requested.get(parse_amount(f"{limit[1]}i"), 0)))
