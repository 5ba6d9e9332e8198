"""Registers members without a controller manager, for the tests of live views."""

import base64
import json
import time
from dataclasses import dataclass
from typing import Any

from cluster.testing import ControlPlane
from tests.integration.federation.processes import Endpoint
from tests.waiting import TIMEOUT

POD: dict[str, Any] = {
    "apiVersion": "v1",
    "kind": "Pod",
    "metadata": {"name": "", "labels": {"app": "web"}},
    "spec": {"containers": [{"name": "main", "image": "nginx"}]},
}
LABEL = "federation.hanse.io/cluster"


@dataclass(frozen=True, slots=True)
class Federated:
    api: Endpoint
    members: dict[str, Endpoint]

    def join(self, name: str, plane: ControlPlane | str) -> None:
        """Create a Cluster and its Secret. If `plane` is only an address, the Secret points to that address."""
        if isinstance(plane, str):
            described = {
                "current-context": "m",
                "contexts": [{"name": "m", "context": {"cluster": "m", "user": "m"}}],
                "clusters": [{"name": "m", "cluster": {"server": plane, "insecure-skip-tls-verify": True}}],
                "users": [{"name": "m", "user": {"token": "x"}}],
            }
            url, text = plane, json.dumps(described).encode()
        else:
            url, text = plane.url, plane.kubeconfig.read_bytes()
        secret = {
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": name, "namespace": "federation-system"},
            "data": {"kubeconfig": base64.b64encode(text).decode()},
        }
        address = {"clientCIDR": "0.0.0.0/0", "serverAddress": url}
        cluster = {
            "apiVersion": "federation/v1beta1",
            "kind": "Cluster",
            "metadata": {"name": name},
            "spec": {"serverAddressByClientCIDRs": [address], "secretRef": {"name": name}},
        }
        for obj in (secret, cluster):
            self.api.did("apply", "-f", "-", stdin=json.dumps(obj))


def wait_for_account(member: Endpoint) -> None:
    deadline = time.monotonic() + TIMEOUT
    while member.kubectl("get", "serviceaccount", "default").returncode and time.monotonic() < deadline:
        time.sleep(0.2)
