"""The checks of hosts."""

from cluster.controller_manager.problems.hosts import (
    certificates,
    control_plane,
    cordons,
    etcd,
    machines,
    nodes,
    window,
)

CHECKS = (
    nodes.CHECK,
    cordons.CHECK,
    etcd.CHECK,  # for a lost host without a Node, the first problem explains the others
    machines.CHECK,
    control_plane.CHECK,
    certificates.OF_HOSTS,
    certificates.OF_APPLICATIONS,
    window.CHECK,
)
