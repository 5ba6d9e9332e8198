"""Three members with real controllers and simulated nodes, for the tests of rollouts. `east` is in pull mode."""

import contextlib
import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cluster.api import resources
from cluster.api.resources import Resource
from cluster.client.kubeconfig import load_kubeconfig
from cluster.machinery.objects import Object
from cluster.machinery.status_errors import NotFound
from cluster.testing import control_plane
from federation.api.kinds import VERSION
from federation.api.resources import PLACEMENTS
from tests.integration.federation.agents import Federation, agent, call, federation
from tests.integration.federation.members import join_members
from tests.integration.federation.processes import Endpoint
from tests.waiting import eventually

NAMES = ("east", "north", "west")
NEVER_READY = [{"conditionType": "example.com/never"}]


@dataclass(frozen=True)
class Fleet:
    world: Federation
    api: Endpoint
    members: dict[str, Endpoint]

    def apply(self, *objects: Object) -> None:
        self.api.did("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))

    def read(self, cluster: str, resource: Resource, name: str) -> Object:
        """Return an object from a member, or from the federation if `cluster` is empty. Empty if it does not exist."""
        login = load_kubeconfig((self.members[cluster] if cluster else self.api).kubeconfig)
        with contextlib.suppress(NotFound):
            return call(login, lambda client: client.get(resource, name, namespace="default"))
        return {}

    def rollout(self, placement: str) -> Object:
        return (self.read("", PLACEMENTS, placement).get("spec") or {}).get("rollout") or {}

    def wait_phase(self, placement: str, phase: str, stage: str | None = None) -> Object:
        def reached() -> Object | None:
            found = self.rollout(placement)
            assert found.get("phase") != "Halted" or phase in ("Halted", "Complete"), found["message"]
            return found if found.get("phase") == phase and stage in (None, found.get("stage")) else None

        return eventually(reached, f"{placement} is {phase}")

    def pods(self, app: str) -> list[tuple[str, Object]]:
        """Return the Pods of an application that are not terminating, each with its cluster."""
        found = []
        for name, member in self.members.items():
            listed = call(
                load_kubeconfig(member.kubeconfig),
                lambda client: client.list(resources.PODS, namespace="default", label_selector=f"app={app}"),
            )
            found += [(name, pod) for pod in listed["items"] if "deletionTimestamp" not in pod["metadata"]]
        return found

    def images(self, app: str, *, ready: bool | None = None) -> list[str]:
        """Return `cluster:image` for each Pod, sorted."""
        pods = [(name, pod) for name, pod in self.pods(app) if ready in (None, is_ready(pod))]
        return sorted(f"{name}:{pod['spec']['containers'][0]['image']}" for name, pod in pods)

    def wait_images(self, app: str, *wanted: str, ready: bool | None = True) -> None:
        seen: list[list[str]] = []
        try:
            eventually(lambda: seen.append(self.images(app, ready=ready)) or seen[-1] == sorted(wanted), f"{wanted}")
        except AssertionError as error:
            raise AssertionError(f"{error}; last seen: {seen[-1]}") from None

    def set_image(self, workload: str, image: str) -> None:
        """Change a workload's image. Pods of the image `bad` never become ready."""
        pod = {
            "containers": [{"name": "app", "image": image}],
            "readinessGates": NEVER_READY if image == "bad" else None,
        }
        self.api.did("patch", workload, "-p", json.dumps({"spec": {"template": {"spec": pod}}}))


def is_ready(pod: Object) -> bool:
    return any(one["type"] == "Ready" and one["status"] == "True" for one in pod["status"].get("conditions") or ())


def workload(kind: str, name: str, pod: Object | None = None, **spec: Any) -> Object:
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "app", "image": "v1"}]}}
    template["spec"] |= pod or {}
    spec = {"selector": {"matchLabels": {"app": name}}, "template": template, **spec}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def staged(name: str, *stages: Object, **rollout: Any) -> Object:
    selectors = [{"apiVersion": "apps/v1", "kind": "Deployment", "name": name}]
    spec = {"resourceSelectors": selectors, "rollout": {"stages": stages, **rollout}}
    return {"apiVersion": VERSION, "kind": "PropagationPolicy", "metadata": {"name": name}, "spec": spec}


def stage(name: str, *clusters: str, **fields: Any) -> Object:
    return {"name": name, "clusters": {"clusterNames": clusters}, **fields}


@contextlib.contextmanager
def fleet(home: Path) -> Iterator[Fleet]:
    with contextlib.ExitStack() as stack:
        planes = {name: stack.enter_context(control_plane(hollow_nodes=2, job_seconds="forever")) for name in NAMES}
        world = stack.enter_context(federation(home))
        invited = world.federate("join", "east", "--pull")
        stack.enter_context(agent(home / "agent.log", planes["east"].kubeconfig, invited["arguments"]))
        world.call(lambda client: join_members(client, {name: planes[name].kubeconfig for name in NAMES[1:]}))
        eventually(lambda: all(world.cluster(name).get("nodes") for name in NAMES), "the members report their nodes")
        eventually(lambda: world.cluster("east").get("phase") == "Ready", "the agent's member is ready")
        members = {name: Endpoint(home, plane.url, plane.kubeconfig) for name, plane in planes.items()}
        yield Fleet(world, Endpoint(home, world.url, world.kubeconfig), members)
