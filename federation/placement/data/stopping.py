"""Renders a workload so that it runs no Pods. Pure."""

from cluster.machinery.objects import Object
from federation.placement.kind_rules import KindPaths, with_value
from federation.placement.rendering.render import replicas_path
from federation.placement.workloads import CRON_JOB, JOB, group_kind

_NO_NODE_HAS = "federation.hanse.io/stopped"


def stopped_copy(rendered: Object, paths: KindPaths) -> Object:
    if path := replicas_path(rendered, paths):
        return with_value(rendered, path, 0)
    if group_kind(rendered) in (JOB, CRON_JOB):
        return with_value(rendered, ("spec", "suspend"), value=True)
    if group_kind(rendered) == ("apps", "DaemonSet"):
        return with_value(rendered, ("spec", "template", "spec", "nodeSelector", _NO_NODE_HAS), "true")
    return rendered
