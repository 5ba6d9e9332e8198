"""Apply podPidsLimit, the maximum number of processes and threads of each Pod. Blocking."""

import logging

from cluster.kubelet.resources.cgroups import CgroupTree
from cluster.kubelet.resources.systemd_slices import set_properties
from cluster.machinery.objects import Object

log = logging.getLogger(__name__)


def limit_pids(cgroups: CgroupTree, pod: Object, limit: int) -> None:
    """Set the limit on the Pod's existing cgroup. A limit of 0 or less sets none. Raises OSError."""
    if limit <= 0:
        return
    if cgroups.driver == "systemd":
        set_properties(cgroups.parent_of(pod), [f"TasksMax={limit}"])
        return
    file = (cgroups.mount if cgroups.version == 2 else cgroups.mount / "pids") / cgroups.place_of(pod) / "pids.max"
    if file.exists():
        file.write_text(str(limit))
    else:
        log.warning("podPidsLimit is not enforced because %s does not exist; enable the pids cgroup controller", file)
