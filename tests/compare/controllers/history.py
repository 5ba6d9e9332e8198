"""The parts that the histories of all workload kinds share. Pure, given the seed."""

import random
from collections.abc import Callable, Mapping

from cluster.machinery.objects import Object, copy_object
from cluster.machinery.patches import merge_patch
from tests.compare.controllers.steps import RESYNC, create, delete, manifest, on_pods, patch, step
from tests.compare.suite import Scenario

NAME = "app"
"""The name of a history's workload."""
LABELS = {"app": NAME}
ZONE = "topology.kubernetes.io/zone"
LENGTH = 13
"""Random steps are added until a history is this long."""
NEVER = 36_000
"""A duration in seconds that no history reaches."""


class History:
    """A history under construction. `workload` is the manifest that a user would apply at this point."""

    def __init__(self, family: str, seed: int) -> None:
        self.name = f"{family}-{seed:02}"
        self.random = random.Random(self.name)
        self.nodes = [f"{self.name}-node{number}" for number in range(3)]
        self.workload: Object = {}
        self.steps: list[Object] = []
        self.options: Object = {}
        self.version = 1
        self._had_quota = False

    def scenario(self) -> Scenario:
        return Scenario(self.name, {"steps": self.steps, "nodes": self.nodes, **self.options})

    # --- choices ---

    def one_of(self, *values):
        return self.random.choice(values)

    def sometimes(self, chance: float, **fields: object) -> Object:
        """Return each of the fields with this probability."""
        return {name: value for name, value in fields.items() if self.random.random() < chance}

    def pick(self) -> int:
        return self.random.randrange(12)

    def continue_with(self, weights: Mapping[Callable[["History"], None], float], length: int = LENGTH) -> None:
        while len(self.steps) < length:
            self.random.choices(list(weights), list(weights.values()))[0](self)

    # --- manifests ---

    def template(self, version: int = 1, **spec: object) -> Object:
        """The image's tag identifies the template."""
        container = {
            "name": "main",
            "image": f"app:v{version}",
            "ports": [{"name": "http", "containerPort": 8080 + version // 3}],
            "resources": {"requests": {"cpu": f"{100 * version}m"}, "limits": {"memory": "64Mi"}},
        }
        spec["terminationGracePeriodSeconds"] = NEVER  # a quota stops counting a Pod that is overdue
        return {"metadata": {"labels": {**LABELS, "tier": "web"}}, "spec": {"containers": [container], **spec}}

    def node(self, name: str) -> Object:
        labels = {"history": self.name, ZONE: f"zone-{int(name[-1]) % 2}"}
        return manifest("Node", name, {"labels": labels})

    def add_node(self, name: str) -> list[Object]:
        """Admission taints a new Node as not ready."""
        return [create(self.node(name)), patch("Node", name, {"spec": {"taints": None}})]

    # --- steps ---

    def add(self, title: str, *actions: Object) -> None:
        self.steps.append(step(title, *actions))

    def begin(self, kind: str, spec: Object, *before: Object) -> None:
        self.add("prepare", *(action for name in self.nodes for action in self.add_node(name)), *before)
        self.workload = manifest(kind, NAME, spec=spec)
        self.add("create", create(self.workload))

    def edit(self, title: str, change: Object) -> None:
        self.workload = merge_patch.apply(copy_object(self.workload), change)
        self.add(title, patch(self.workload["kind"], NAME, change))

    def set_spec(self, **fields: object) -> None:
        self.edit(f"set {' '.join(fields)}", {"spec": fields})

    def change_template(self) -> None:
        """Use a new template, or an earlier one as `kubectl rollout undo` does."""
        self.version = self.one_of(*({1, 2, 3, 4} - {self.version}))
        change = {"spec": {"template": {"spec": {"containers": self.template(self.version)["spec"]["containers"]}}}}
        cause = self.sometimes(0.4, metadata={"annotations": {"kubernetes.io/change-cause": f"v{self.version}"}})
        self.edit(f"use v{self.version}", change | cause)

    def scale(self) -> None:
        self.set_spec(replicas=self.one_of(0, 1, 2, 3, 3, 4, 5, 6))

    def start_pod(self) -> None:
        self.add("start a Pod", on_pods("start", self.one_of(-1, -1, self.pick()), now=self.random.random() < 0.2))

    def start_pods(self) -> None:
        self.add("start all Pods", on_pods("start"))

    def finish_pods(self) -> None:
        self.add("finish deletions", on_pods("finish"))

    def disturb_pod(self) -> None:
        title, verb, arguments = self.one_of(
            ("a Pod becomes unready", "become_unready", {}),
            ("a Pod fails", "exit", {"code": 1}),
            ("a Pod succeeds", "exit", {"code": 0}),
            ("delete a Pod", "delete", {}),
            ("remove a label", "relabel", {"labels": {"tier": None}}),
        )
        self.add(title, on_pods(verb, self.pick(), **arguments))

    def release_pod(self) -> None:
        self.add("release a Pod", on_pods("relabel", 0, labels={"app": "other"}))
        if self.random.random() < 0.7:
            self.add("return a Pod", on_pods("relabel", 0, labels=LABELS))

    def orphan_and_adopt(self) -> None:
        self.add("orphan", delete(self.workload["kind"], NAME, "Orphan"))
        self.add("create again", create(self.workload))

    def during_full_quota(self, change: Callable[["History"], None], resource: str = "pods") -> None:
        """Happens once, because the retries use up the allowance of Events."""
        if self._had_quota:
            return
        self._had_quota = True
        self.add(f"forbid {resource}", create(manifest("ResourceQuota", "none", spec={"hard": {resource: "0"}})))
        change(self)
        self.add(f"allow {resource}", delete("ResourceQuota", "none"), RESYNC)

    def end(self) -> Scenario:
        policy = self.one_of("Foreground", "Foreground", "Background", "Orphan")
        self.add(f"delete with {policy}", delete(self.workload["kind"], NAME, policy))
        self.finish_pods()
        return self.scenario()
