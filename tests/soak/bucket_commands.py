"""A real federation whose commands reach buckets on loopback. Its members run no containers, so restic runs here."""

import contextlib
import os
import subprocess
from unittest import mock

from cluster.api.resources import SECRETS
from cluster.data.kinds import DEFINITIONS, SCHEDULES, definitions
from cluster.data.repositories import bucket
from cluster.testing import control_plane
from federation.applications.command.keys import handover
from federation.applications.command.keys.holders import DEFAULT, values_of
from tests.integration.federation.operated import Api, operated
from tests.released_restic import released_restic
from tests.waiting import eventually


@contextlib.contextmanager
def federation_of(folder, *names):
    """Yield the operator, and the API of each member."""
    with contextlib.ExitStack() as stack:
        stack.enter_context(mock.patch.object(bucket, "is_permitted", lambda address: address == "127.0.0.1"))
        stack.enter_context(mock.patch.object(handover, "_START_SECONDS", 0))
        stack.enter_context(mock.patch.dict(os.environ, AWS_EC2_METADATA_DISABLED="true"))
        operator, members = stack.enter_context(operated(folder / "hanse")), {}
        for name in names:
            members[name] = member = Api(stack.enter_context(control_plane(hollow_nodes=1)).kubeconfig)
            for definition in definitions():
                member.call(lambda client, obj=definition: client.create(DEFINITIONS, obj))
            operator.join(name, member)
        eventually(lambda: {each["phase"] for each in operator.json("status")["clusters"]} == {"Ready"}, "members")
        yield operator, members


class Commands:
    """They begin with a federation without a default bucket."""

    def __init__(self, operator, folder):
        self.operator, self.api, self.folder = operator, operator.api, folder
        if self.default():
            self.api.delete(SECRETS, DEFAULT.name, DEFAULT.namespace)

    def federate(self, *arguments, key=None, code=0):
        with mock.patch.dict(os.environ, key or {}):
            return " ".join(self.operator.run(*arguments, code=code).split())

    def protect(self, namespace, *more, key=None, code=0, standby="west"):
        options = "--cluster=east", f"--standby={standby}", "--timeout=0"
        return self.federate("protect", namespace, *options, *more, key=key, code=code)

    def default(self):
        return values_of(self.api.get(SECRETS, DEFAULT.name, DEFAULT.namespace))

    def secret(self, namespace):
        return values_of(self.api.get(SECRETS, f"{namespace}-repository", namespace))

    def repository(self, namespace):
        return f"{self.api.get(SCHEDULES, namespace, namespace)['spec']['repository']['url']}/{namespace}"

    def restic(self, namespace, *arguments, code=0):
        argv = [released_restic(self.folder), "--no-cache", f"--repo={self.repository(namespace)}", *arguments]
        variables = {**self.secret(namespace), "PATH": os.defpath}
        done = subprocess.run(argv, env=variables, input=namespace, text=True, capture_output=True, check=False)
        assert done.returncode == code, done.stderr
        return done.stderr if code else done.stdout

    def back_up(self, namespace):
        self.restic(namespace, "init")
        self.restic(namespace, "backup", "--stdin")
