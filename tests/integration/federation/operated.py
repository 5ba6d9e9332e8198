"""Runs `federate` as an operator would, with real members, for the tests of recovery and upgrades."""

import contextlib
import json
import pathlib
import subprocess
import sys
from dataclasses import dataclass

import yaml

from cluster.api import resources
from cluster.client.kubeconfig import load_kubeconfig
from cluster.machinery.status_errors import NotFound
from federation.api.kinds import VERSION
from federation.api.resources import PROPAGATION_POLICIES
from tests.integration.federation.agents import call
from tests.integration.federation.command import run_federate
from tests.packages import outside
from tests.ports import free_ports

CLAIMS = resources.named("persistentvolumeclaims")


@dataclass(frozen=True)
class Api:
    """Synchronous access to the objects of a federation or a member."""

    kubeconfig: pathlib.Path

    def call(self, query):
        return call(load_kubeconfig(self.kubeconfig), query)

    def get(self, resource, name, namespace="default"):
        with contextlib.suppress(NotFound):
            return self.call(lambda it: it.get(resource, name, namespace=namespace * resource.namespaced))
        return None

    def items(self, resource, namespace=""):
        return self.call(lambda it: it.list(resource, namespace=namespace))["items"]

    def create(self, *objects):
        for obj in objects:
            is_policy = (obj["apiVersion"], obj["kind"]) == (VERSION, "PropagationPolicy")
            resource = PROPAGATION_POLICIES if is_policy else resources.by_kind(obj["apiVersion"], obj["kind"])
            self.call(lambda it, resource=resource, obj=obj: it.create(resource, obj))

    def create_yaml(self, text):
        self.create(*yaml.safe_load_all(text))

    def patch(self, resource, name, change, namespace="default"):
        return self.call(lambda it: it.patch(resource, name, change, namespace=namespace, patch_type="strategic"))

    def delete(self, resource, name, namespace="default"):
        self.call(lambda it: it.delete(resource, name, namespace=namespace * resource.namespaced))

    def pods(self):
        """Return the UIDs of the Pods that are not terminating."""
        pods = (one["metadata"] for one in self.items(resources.PODS))
        return {one["uid"] for one in pods if not one.get("deletionTimestamp")}


@dataclass(frozen=True)
class Operator:
    home: pathlib.Path
    name: str = "prod"
    python: str = sys.executable

    @property
    def folder(self):
        return self.home / "federations" / self.name

    @property
    def api(self):
        return Api(self.folder / "kubeconfig")

    def run(self, *arguments, code=0):
        if self.python == sys.executable:
            done = run_federate(self.home, *map(str, arguments))
        else:
            argv = [self.python, "-P", "-m", "federation", *map(str, arguments)]
            environment = {**outside(), "HANSE_HOME": str(self.home)}
            done = subprocess.run(argv, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == code, (arguments, done.stdout, done.stderr)
        return done.stdout + done.stderr

    def json(self, *arguments):
        return json.loads(self.run(*arguments, "--json").splitlines()[0])

    def init(self):
        port, dns = free_ports(2)
        self.run("init", self.name, "--dns-zone=fed.example.com", f"--secure-port={port}", f"--dns-port={dns}")

    def join(self, name, member, *more, code=0):
        return self.run("join", name, f"--kubeconfig={member.kubeconfig}", *more, code=code)


@contextlib.contextmanager
def operated(home, name="prod", python=sys.executable):
    """Create a federation, and stop it after the block."""
    operator = Operator(home, name, python)
    try:
        operator.init()
        yield operator
    finally:
        if operator.folder.exists():
            Operator(home, name).run("stop", name)
