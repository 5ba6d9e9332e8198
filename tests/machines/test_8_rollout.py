"""
A bad image stops in the first stage of a rollout over three real clusters, while clients keep using the DNS name.

The workload has one Pod in each cluster and no surge, so the first stage loses its only Pod. Uses three machines.
"""

import contextlib
import http.client
import json
import random
import threading
import time
from collections import Counter
from collections.abc import Iterator

import dns.exception
import dns.resolver
import pytest

from federation.trial import NODE_PORT, Region, Trial, TrialError
from tests.long_runs import long_run
from tests.machines.conftest import KEEP, WEB, Operator
from tests.ports import free_ports
from tests.waiting import eventually

pytestmark = [long_run, pytest.mark.timeout(1200)]
CANARY, *OTHERS = NAMES = ("west", "east", "north")
BAD = "hanse.local/web:bad"
POLICY = {
    "apiVersion": "federation.hanse.io/v1beta1",
    "kind": "PropagationPolicy",
    "metadata": {"name": "web"},
    "spec": {
        "resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}],
        "placement": {"replicaScheduling": {"rebalance": True}},
        "rollout": {
            "progressDeadlineSeconds": 45,
            "stages": [
                {"name": name, "clusters": {"clusterNames": clusters}, "traffic": {"drain": True, "drainSeconds": 10}}
                for name, clusters in (("canary", [CANARY]), ("production", OTHERS))
            ],
        },
    },
}


@pytest.fixture(scope="module")
def trial(operator: Operator) -> Iterator[Trial]:
    secure_port, dns_port = free_ports(2)
    regions = tuple(Region(name, 1) for name in NAMES)
    federation_trial = Trial(
        name="stages", home=operator.home, regions=regions, secure_port=secure_port, dns_port=dns_port
    )
    try:
        federation_trial.up()
        yield federation_trial
    finally:
        if not KEEP:
            federation_trial.destroy()


class Clients:
    """Sends 20 requests per second to an address of the DNS name, caching answers. A request is retried once."""

    def __init__(self, trial: Trial) -> None:
        self.outcomes: Counter[str] = Counter()
        self._name, self._ended = trial.service_name, threading.Event()
        self._resolver = dns.resolver.Resolver(configure=False)
        [(address, self._resolver.port)] = trial.name_servers()
        self._resolver.nameservers, self._resolver.cache = [address], dns.resolver.Cache()

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        thread = threading.Thread(target=self._run)
        thread.start()
        try:
            yield
        finally:
            self._ended.set()
            thread.join()

    def _run(self) -> None:
        chance = random.Random(1)
        while not self._ended.wait(0.05):
            try:
                addresses = [str(record) for record in self._resolver.resolve(self._name, "A")]
            except dns.exception.DNSException:
                addresses = []
            tries = (number for number in range(2) if addresses and _answers(chance.choice(addresses)))
            self.outcomes[{0: "served", 1: "retried", None: "lost"}[next(tries, None)]] += 1


def _answers(address: str) -> bool:
    with contextlib.closing(http.client.HTTPConnection(address, NODE_PORT, timeout=10)) as connection:
        try:
            connection.request("GET", "/cgi-bin/index.cgi")
            return b"hello from web-" in connection.getresponse().read()
        except (OSError, http.client.HTTPException):
            return False


def images_ever_used(trial: Trial, name: str) -> set[str]:
    """Return the images of all ReplicaSets in a member, which keeps one for each revision that it has seen."""
    kubeconfig = trial.home / "clusters" / f"{trial.name}-{name}" / "kubeconfig"
    return set(trial.kubectl(f"--kubeconfig={kubeconfig}", "get", "replicasets", "-o=jsonpath={..image}").split())


def test_a_bad_image_stops_in_the_first_stage_and_no_request_is_lost(
    trial: Trial, capsys: pytest.CaptureFixture[str]
) -> None:
    def rollout() -> dict[str, str]:
        return json.loads(trial.kubectl("get", "placement/deployment.apps-web", "-o=jsonpath={.spec.rollout}"))

    def patch(spec: object) -> None:
        trial.kubectl("patch", "deployment/web", "-p", json.dumps({"spec": spec}))

    trial.kubectl("apply", "-f", "-", stdin=json.dumps(POLICY))
    patch({"replicas": 3, "strategy": {"rollingUpdate": {"maxUnavailable": 1, "maxSurge": 0}}})
    eventually(lambda: trial.replicas() == dict.fromkeys(NAMES, 1), "each cluster has one Pod", timeout=120)
    eventually(lambda: trial.serving() == set(NAMES), "each cluster is in the answers", timeout=120)
    clients = Clients(trial)
    with clients.running():
        began = time.monotonic()
        patch({"template": {"spec": {"containers": [{"name": "web", "image": BAD, "imagePullPolicy": "Never"}]}}})
        with pytest.raises(TrialError, match="exceeded its progress deadline"):
            trial.kubectl("rollout", "status", "deployment/web", "--timeout=180s")
        halted = time.monotonic()
        assert (rollout()["phase"], rollout()["stage"]) == ("Halted", "canary")
        assert trial.replicas() == {CANARY: 0, **dict.fromkeys(OTHERS, 1)}
        assert trial.serving() == set(OTHERS)

        trial.kubectl("rollout", "undo", "deployment/web")
        trial.kubectl("rollout", "status", "deployment/web", "--timeout=120s")
        restored = time.monotonic()
        eventually(lambda: trial.serving() == set(NAMES), "the first stage is back in the answers", timeout=120)
        served = clients.outcomes["served"]
        eventually(lambda: clients.outcomes["served"] > served + 120, "cached answers have expired", timeout=120)
    with capsys.disabled():
        print(f"\nhalted after {halted - began:.0f} s, restored in {restored - halted:.0f} s: {dict(clients.outcomes)}")
    assert trial.replicas() == dict.fromkeys(NAMES, 1)
    assert [images_ever_used(trial, name) for name in NAMES] == [{WEB, BAD}, {WEB}, {WEB}]
    assert clients.outcomes["lost"] == 0
