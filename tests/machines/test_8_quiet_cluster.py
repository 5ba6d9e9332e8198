"""Half an hour of ordinary work with twenty applications sends no notification."""

import contextlib
import pathlib
import time
from collections.abc import Iterator

import pytest

from tests.machines.conftest import Operator
from tests.machines.other_releases import other_release
from tests.machines.package_archive import VERSIONS, security_update
from tests.machines.problems.manifests import (
    DATA,
    SERVE,
    cron_job,
    deployment,
    http_probe,
    ingress,
    job,
    named,
    service,
    stateful_set,
    workload,
)
from tests.machines.problems.site import Watched, watched_cluster
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(2400)
HALF_AN_HOUR = 1800
ROLLING = [f"web-{number}" for number in range(8)]
RECREATED = [f"worker-{number}" for number in range(4)]
DATABASES = [f"db-{number}" for number in range(4)]
PUBLISHED = ROLLING[:3]


def shop() -> list[dict]:
    """Return sixteen applications without claims."""
    probe = {"readinessProbe": http_probe(periodSeconds=10)}
    slow = {"script": f"sleep 45; {SERVE}", "startupProbe": http_probe(failureThreshold=60)}
    budget = {"minAvailable": 1, "selector": {"matchLabels": {"app": ROLLING[0]}}}
    return [
        *(deployment(name, {"replicas": 2 if name in PUBLISHED else 1}, **probe) for name in ROLLING),
        *(deployment(name, {"strategy": {"type": "Recreate"}}, **probe) for name in RECREATED),
        deployment("slow", {"strategy": {"type": "Recreate"}}, **slow),
        workload("DaemonSet", "agent", **probe),
        cron_job("report", "sleep 5", "*/2 * * * *"),
        job("migration", "sleep 20"),
        named("policy/v1", "PodDisruptionBudget", ROLLING[0], spec=budget),
        *(ingress(f"{name}.example.com", name) for name in PUBLISHED),
        *map(service, PUBLISHED),
    ]


def database(name: str) -> dict:
    """Return a StatefulSet that needs more than half a minute to become ready."""
    script = f"test -e {DATA}/row || echo {name} > {DATA}/row; sleep 30; {SERVE}"
    return stateful_set(name, script=script, readinessProbe=http_probe(initialDelaySeconds=20, periodSeconds=15))


@pytest.fixture(scope="module")
def site(operator: Operator, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Watched]:
    with watched_cluster(operator, "quiet", tmp_path_factory.mktemp("bucket")) as site:
        site.add_receiver()
        yield site


@pytest.fixture(scope="module")
def release(site: Watched, tmp_path_factory: pytest.TempPathFactory) -> str:
    changes = {"site-packages/cluster/other.txt": "another release\n"}
    return other_release(site.operator, tmp_path_factory.mktemp("release"), "other", changes)


@pytest.fixture(scope="module", autouse=True)
def began(release: str) -> float:
    """The work begins when the other release exists."""
    return time.monotonic()


def settle(site: Watched) -> None:
    for namespace in ("shop", "data"):
        site.kubectl("rollout", "status", "deployments,statefulsets,daemonsets", "-n", namespace, timeout=900)


@contextlib.contextmanager
def quietly(site: Watched) -> Iterator[None]:
    """Check that nothing is sent until all applications have recovered from the work."""
    earlier = len(site.webhook.bodies())
    yield
    settle(site)
    print(site.kubectl("get", "problems", "--all-namespaces"))
    assert site.webhook.bodies()[earlier:] == []


def roll_out(site: Watched) -> None:
    """Ask one master, because twenty starting Pods can starve the host with the virtual address until that moves."""
    server = f"--server=https://{min(site.addresses.values())}:6443"
    site.kubectl(server, "rollout", "restart", "deployments,daemonsets", "-n", "shop")
    site.kubectl(server, "rollout", "restart", "statefulsets", "-n", "data")


def scale_to_zero_and_back(site: Watched) -> None:
    scaled = [("shop", f"deployment/{name}") for name in (PUBLISHED[1], "slow")] + [("data", "statefulset/db-0")]
    for namespace, name in scaled:
        site.kubectl("scale", name, "--replicas=0", "-n", namespace)
    time.sleep(100)  # longer than an application may be down without a message
    for namespace, name in scaled:
        site.kubectl("scale", name, "--replicas=1", "-n", namespace)


def delete_pods(site: Watched) -> None:
    site.kubectl("delete", "pods", "-n", "shop", "-l", f"app in (slow, agent, {ROLLING[0]}, {RECREATED[0]})")
    site.kubectl("delete", "pod", "db-1-0", "-n", "data")


def drain(site: Watched) -> None:
    node = site.get("pod", "db-0-0", "-n", "data")["spec"]["nodeName"]
    site.kubectl("drain", node, "--ignore-daemonsets", "--timeout=500s", timeout=600)
    time.sleep(100)
    site.kubectl("uncordon", node)


EVERYDAY = (roll_out, scale_to_zero_and_back, delete_pods, drain)


def test_installations(site: Watched) -> None:
    with quietly(site):
        site.install("shop", *shop())
        site.install("data", *map(database, DATABASES))
        site.back_up("data", "*/5 * * * *")


@pytest.mark.parametrize("work", EVERYDAY)
def test_everyday_work(site: Watched, work) -> None:
    with quietly(site):
        work(site)


def test_an_upgrade(site: Watched, release: str) -> None:
    with quietly(site):
        site.must(f"provision upgrade {site.name} --to={release}")

    assert {host["release"] for host in site.status()["hosts"]} == {release}


def test_a_maintenance_window_with_reboots(site: Watched, tmp_path: pathlib.Path) -> None:
    site.on_hosts(security_update())

    with quietly(site):
        site.set_window(tmp_path)
        assert not site.wait_for_end().left_undone

    assert site.on_hosts(f"test ! -e /run/reboot-required && {VERSIONS}") == ["2 1 "] * 3


def test_nothing_is_sent_in_half_an_hour(site: Watched, began: float) -> None:
    while time.monotonic() - began < HALF_AN_HOUR:
        roll_out(site)
        settle(site)

    print(f"{time.monotonic() - began:.0f} s of work")
    assert site.webhook.bodies() == []
    assert site.status()["healthy"]
    assert site.kubectl("exec", "db-0-0", "-n", "data", "--", "cat", f"{DATA}/row") == "db-0\n"


def test_the_same_webhook_gets_a_real_fault(site: Watched) -> None:
    site.kubectl("set", "image", f"deployment/{RECREATED[0]}", "main=hanse.local/absent:1", "-n", "shop")

    eventually(lambda: RECREATED[0] in str(site.webhook.bodies()), "the outage is sent", 900)
