"""
Helpers for the tests that share the `trial` federation of conftest.py.

The test_6_federated_*.py files leave the members as they found them. test_6_federation.py runs last and breaks them.
"""

import contextlib
import json
import os
import subprocess
import threading
from collections.abc import Iterator
from typing import Any

import dns.exception
import dns.resolver
import pytest

from federation.trial import REPLICAS, Region, Trial
from tests.machines.conftest import TRIAL_REGIONS, Kubectl

EAST, WEST = TRIAL_REGIONS
QUICK_FAILOVER = {
    "apiVersion": "federation.hanse.io/v1beta1",
    "kind": "PropagationPolicy",
    "metadata": {"name": "web"},
    "spec": {
        "resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}],
        "failover": {"tolerationSeconds": 2},
    },
}


@pytest.fixture(autouse=True)
def describe_after_failure(trial: Trial, request: pytest.FixtureRequest) -> Iterator[None]:
    """Print the federation's state after a failed test, because the clusters are destroyed at the end."""
    failed = request.session.testsfailed
    yield
    if request.session.testsfailed > failed:
        print(trial.describe())


def federate(trial: Trial, *arguments: str) -> str:
    return trial.federate(*arguments, f"--federation={trial.name}")


def member(trial: Trial, region: Region) -> Kubectl:
    return Kubectl(trial.home / "clusters" / trial.cluster(region) / "kubeconfig")


class Answers:
    """Records the changing DNS responses of one name server for `name`, by default that of the application."""

    def __init__(self, trial: Trial, server: str, name: str = "") -> None:
        self.seen: list[set[str]] = []
        """The successive distinct sets of regions."""
        self._regions = {address: region.name for region in (EAST, WEST) for address in addresses(trial, region.name)}
        self._resolver = dns.resolver.Resolver(configure=False)
        self._resolver.nameservers = [server]
        self._resolver.lifetime = 20
        self._name = name or trial.service_name
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._listen)

    def now(self) -> set[str]:
        """Return the regions of the addresses in the current response."""
        return {self._regions[str(record)] for record in self.records()}

    def records(self) -> Any:
        try:
            return self._resolver.resolve(self._name, "A")
        except (dns.resolver.NoAnswer, dns.resolver.NXDOMAIN):
            return []

    def __enter__(self) -> "Answers":
        self.seen = [self.now()]
        self._thread.start()
        return self

    def __exit__(self, *reason: object) -> None:
        self._ended.set()
        self._thread.join()

    def _listen(self) -> None:
        while not self._ended.wait(0.2):
            with contextlib.suppress(dns.exception.DNSException):  # ignore a server that is being killed
                if (regions := self.now()) != self.seen[-1]:
                    self.seen.append(regions)


def addresses(trial: Trial, region: str) -> list[str]:
    """Return the addresses of a region's nodes, from the federation's API."""
    nodes = json.loads(trial.kubectl("get", "nodes", "-l", f"federation.hanse.io/cluster={region}", "-o", "json"))
    return [a["address"] for n in nodes["items"] for a in n["status"]["addresses"] if a["type"] == "InternalIP"]


def is_spread(trial: Trial) -> bool:
    replicas = trial.replicas().values()
    return all(replicas) and sum(replicas) == REPLICAS and trial.serving() == {EAST.name, WEST.name}


def servers(trial: Trial) -> list[str]:
    return [address for address, _ in trial.name_servers()]


@contextlib.contextmanager
def cut_off(addresses: list[str]) -> Iterator[None]:
    """Drop all packets that this machine would forward to or from these addresses."""
    table = f"hanse_test_cut_{os.getpid()}"
    chains = "".join(
        f"chain {hook} {{ type filter hook {hook} priority -300; ip saddr {{ {', '.join(addresses)} }} drop; "
        f"ip daddr {{ {', '.join(addresses)} }} drop; }}\n"
        for hook in ("input", "output", "forward")
    )
    subprocess.run(["nft", "-f", "-"], input=f"table inet {table} {{\n{chains}}}\n", text=True, check=True)
    try:
        yield
    finally:
        subprocess.run(["nft", "delete", "table", "inet", table], check=True)
