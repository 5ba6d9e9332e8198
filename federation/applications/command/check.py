"""Builds the container that checks an application in its drills. Pure."""

from collections.abc import Sequence

from cluster.data.applications.workloads import pod_of
from cluster.machinery.objects import Object, copy_object, name_of
from federation.applications.command.options import Options, rejected


def check_container(options: Options, workloads: Sequence[Object], stored: Object | None) -> Object | None:
    """Return the drill's check, if the options have one. `stored` is the schedule. Raises WrongInputError."""
    if not options.check:
        return None
    container: Object = {"image": options.check_image}
    if not (options.check_image or options.check_from):
        if not stored or not (earlier := (stored["spec"].get("drill") or {}).get("check")):
            raise rejected("the first --check needs --check-from or --check-image", "Add one of them.")
        container = {field: value for field, value in earlier.items() if field != "args"}
    if options.check_from:
        titles = {f"{workload['kind'].lower()}/{name_of(workload)}": workload for workload in workloads}
        if (pod := pod_of(titles[key]) if (key := options.check_from.lower()) in titles else None) is None:
            known = f"Name one of {', '.join(sorted(titles))}." if titles else "Use --check-image instead."
            raise rejected(f"namespace {options.namespace} has no workload {options.check_from}", known)
        first, user = pod["spec"]["containers"][0], pod["spec"].get("securityContext") or {}
        container = {field: first[field] for field in ("image", "env", "envFrom") if field in first}
        shared = ("runAsUser", "runAsGroup", "runAsNonRoot", "seccompProfile")
        if context := {field: user[field] for field in shared if field in user} | first.get("securityContext", {}):
            container["securityContext"] = context
        container["image"] = options.check_image or container["image"]
    # The kubelet would otherwise expand $(NAME) and reduce $$.
    return {**copy_object(container), "command": ["sh", "-ec", options.check.replace("$", "$$")]}
