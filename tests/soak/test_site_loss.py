"""Follow the tutorial in which an application survives the loss of its cluster, and print the time to recovery."""

import contextlib
import http.client
import json
import pathlib
import socket
import ssl
import time
from collections.abc import Callable, Iterator

import pytest

from cluster.clock import utc_now
from cluster.machinery.timestamps import format_time
from federation.membership.retention.marks import is_retained
from tests.docs.guides import ROOT, Terminal
from tests.fakes.oci_images import layer_archive
from tests.machines.conftest import BIN, Kubectl, Operator, address_of, operator as operator, run
from tests.machines.resolving_client import requesting
from tests.package_layers import layer_file
from tests.pebble import address_toward, pebble
from tests.ports import free_ports
from tests.s3_server import BUCKET, ENVIRONMENT, seaweedfs
from tests.soak.postgresql import IMAGE, LAYER, PROGRAMS
from tests.waiting import eventually

pytestmark = pytest.mark.timeout(2400)
PAGE, HOST = "survive-site-loss", "guestbook.fed.example.com"
FEDERATION, EAST, WEST = "failover", "failover-east", "failover-west"
IN_NAMESPACE = "--namespace=guestbook"


@pytest.fixture
def dns_port() -> int:
    return free_ports(1)[0]


@pytest.fixture
def terminal(operator: Operator, tmp_path: pathlib.Path, dns_port: int) -> Iterator[Terminal]:
    """A terminal with other names and ports than the tutorial's, and Debian's PostgreSQL instead of Docker Hub's."""
    layer = layer_file(operator.home / "cache", LAYER).read_bytes()
    (tmp_path / "image.tar").write_bytes(layer_archive(IMAGE, layer, path=f"{PROGRAMS}:/usr/bin:/bin"))
    (tmp_path / "primary.yaml").write_text(images := "image_archives: [image.tar]\n")
    manifest = (ROOT / "docs/examples/guestbook.yaml").read_text().replace("docker.io/library/postgres:15", IMAGE)
    (tmp_path / "guestbook.yaml").write_text(manifest.replace("999", "1001"))
    secrets = {**ENVIRONMENT, "RESTIC_PASSWORD": "password-of-the-test"}
    (tmp_path / "repository.env").write_text("".join(f"{name}={value}\n" for name, value in secrets.items()))
    replacements = {
        "(?m)^pools:": f"{images}pools:",
        "(?m)--ingress$": "--ingress --inventory primary.yaml",
        "--dns-zone": f"--secure-port {free_ports(1)[0]} --dns-port {dns_port} --dns-zone",
        r"\b(east|west)\b": rf"{FEDERATION}-\1",
        r"\bprod\b": FEDERATION,
    }
    yield operator.terminal(tmp_path, replacements)
    # After a passing test, nothing exists and these commands fail.
    run([str(BIN / "federate"), "destroy", FEDERATION, "--yes"], env=operator.env)
    for name in (EAST, WEST):
        operator.provision("destroy", name, "--purge")


class Visitor:
    """Reads the guestbook with a verified certificate, and remembers each page with its address and time."""

    def __init__(self, root: pathlib.Path) -> None:
        self._tls = ssl.create_default_context(cafile=root)
        self.pages: list[tuple[float, str, list[str]]] = []

    def fetch(self, address: str) -> bool:
        with (
            contextlib.suppress(OSError, http.client.HTTPException),
            socket.create_connection((address, 443), 5) as plain,
            contextlib.closing(http.client.HTTPConnection(HOST)) as connection,
        ):
            connection.sock = self._tls.wrap_socket(plain, server_hostname=HOST)
            connection.request("GET", "/")
            with connection.getresponse() as response:
                if response.status == 200:
                    self.pages.append((time.monotonic(), address, response.read().decode().split()))
                    return True
        return False


def wait_until(condition: Callable[[], object], what: str) -> None:
    eventually(lambda: condition() or time.sleep(2), what, timeout=600)
    print(f"{time.strftime('%X')} {what}", flush=True)


def wait_for_new_backup(federation: Kubectl) -> None:
    now, query = format_time(utc_now()), ("get", "backupschedule/guestbook", "-ojsonpath={.status.lastBackup.time}")
    wait_until(lambda: federation.kubectl(*query, IN_NAMESPACE) > now, "there is a new backup")


def test_a_standby_without_workers_takes_over_with_the_data_and_the_certificate(
    operator: Operator, terminal: Terminal, tmp_path: pathlib.Path, dns_port: int
) -> None:
    east, west = (Kubectl(operator.home / "clusters" / name / "kubeconfig") for name in (EAST, WEST))
    federation = Kubectl(operator.home / "federations" / FEDERATION / "kubeconfig")
    terminal.follow(PAGE, "Create the clusters")
    primary, standby = (address_of(cluster.get("nodes")["items"][0]) for cluster in (east, west))
    (tmp_path / "s3").mkdir()
    with contextlib.ExitStack() as services:
        endpoint = services.enter_context(seaweedfs(tmp_path / "s3", address_toward(standby)))
        authority = services.enter_context(pebble(tmp_path, dns_server=f"127.0.0.1:{dns_port}"))
        (tmp_path / "issuer.yaml").write_text(json.dumps(authority.issuer("acme")))
        terminal.run(f"REPOSITORY=s3:{endpoint}/{BUCKET} CURL_CA_BUNDLE={authority.root}")
        terminal.follow(PAGE, "Create the federation", "Set up backups and failover", "Deploy the application")
        visitor = Visitor(authority.root)
        wait_until(lambda: visitor.fetch(primary), "the primary serves HTTPS")
        requests = services.enter_context(requesting(tmp_path, [("127.0.0.1", dns_port)], HOST, visitor.fetch))
        print(terminal.follow(PAGE, "Sign the guestbook"))
        wait_for_new_backup(federation)
        assert len(west.get("nodes")["items"]) == 1
        assert west.get("pods,persistentvolumeclaims", IN_NAMESPACE)["items"] == []

        terminal.follow(PAGE, "Cut the power")
        wait_until(lambda: visitor.pages[-1][1] != primary, "the standby serves the name")
        first = next(index for index, page in enumerate(visitor.pages) if page[1] != primary)
        print(f"Time to recovery: {visitor.pages[first][0] - visitor.pages[first - 1][0]:.0f} s")
        print(federation.get("placements", IN_NAMESPACE)["items"][0]["spec"].get("data"))
        assert visitor.pages[first][2] == ["Ada"]
        assert west.get("pod/db-0", IN_NAMESPACE)["spec"]["nodeName"] == f"{WEST}-workers-1"
        print(output := terminal.follow(PAGE, "Read the guestbook again"))
        assert f"failed over from {EAST} with backup" in output

        answers = len(requests.answers)
        terminal.follow(PAGE, "Restore the power")
        stale = ("get", "statefulsets,deployments,backupschedules", IN_NAMESPACE)
        wait_until(lambda: "No resources found" in east.try_kubectl(*stale).err, "the stale copies are deleted")
        assert is_retained(east.get("persistentvolumeclaim/data-db-0", IN_NAMESPACE))
        wait_for_new_backup(federation)
        assert not any(primary in addresses for addresses in requests.answers[answers:])
        assert visitor.pages[-1][2] == ["Ada", "Grace"]

        terminal.follow("data-failover", "Fail over on request")
        wait_until(lambda: visitor.pages[-1][1] == primary, "the primary serves the name again")
        assert visitor.pages[-1][2] == ["Ada", "Grace"]
        assert "the replaced files are in backup" in terminal.run("federate status prod")
        assert authority.orders() == 1
    terminal.follow(PAGE, "Clean up")
