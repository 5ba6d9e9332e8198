"""Two windows and a command patch and reboot two one-node sites, while a client writes to a protected database."""

import contextlib
import itertools
import json
import pathlib
import threading
import time
from collections.abc import Iterator

import dns.exception
import dns.resolver
import pytest

from tests.machines.conftest import Operator, operator as operator
from tests.machines.package_archive import NEEDS_REBOOT, VERSIONS, open_window, security_update
from tests.soak.guestbook import (
    HOST,
    IMAGES,
    IN_PARALLEL,
    PAGE,
    Guestbook,
    described_on_failure,
    tutorial,
    visit,
    wait_until,
)

pytestmark = pytest.mark.timeout(2400)
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"


@pytest.fixture
def guestbook(operator: Operator, tmp_path: pathlib.Path, request: pytest.FixtureRequest) -> Iterator[Guestbook]:
    with (
        tutorial(operator, tmp_path, "patched", IN_PARALLEL) as guestbook,
        described_on_failure(guestbook, request.session),
    ):
        yield guestbook


@contextlib.contextmanager
def writing_by_name(guestbook: Guestbook) -> Iterator[dict[str, float]]:
    """Sign the guestbook twice a second, at the address that DNS gives. Yield when each name was acknowledged."""
    resolver, tls = dns.resolver.Resolver(configure=False), guestbook.tls
    address, resolver.port = guestbook.name_server
    resolver.nameservers, resolver.cache = [address], dns.resolver.Cache()
    acknowledged, stop = dict[str, float](), threading.Event()

    def write() -> None:
        while not stop.wait(0.5):
            name = f"n{time.monotonic_ns()}"
            with contextlib.suppress(dns.exception.DNSException):
                if name in (visit(tls, resolver.resolve(HOST)[0].address, name) or ()):
                    acknowledged[name] = time.time()

    (thread := threading.Thread(target=write)).start()
    try:
        yield acknowledged
    finally:
        stop.set()
        thread.join()


def test_both_sites_reboot_and_no_write_is_lost(guestbook: Guestbook, tmp_path: pathlib.Path) -> None:
    sites, granted, shown = (guestbook.east, guestbook.west), set(), set()
    guestbook.terminal.follow(PAGE, "Create the federation", "Run the guestbook", "Protect it", "Give it a name")
    guestbook.names(guestbook.east)
    boots = [site.shell(BOOT_ID) for site in sites]
    (inventory := tmp_path / "primary.yaml").write_text(f"{IMAGES}maintenance_window: {json.dumps(open_window())}\n")

    def have_ended() -> bool:
        clusters = guestbook.federation.get("clusters")["items"]
        turns = {each["metadata"]["name"]: turn for each in clusters if (turn := each["status"].get("turn"))}
        for line in {f"{name} {turn['phase']} {turn['message']}" for name, turn in turns.items()} - shown:
            shown.add(line)
            print(time.strftime("%X"), line, flush=True)
        assert not any(turn["failure"] for turn in turns.values()), turns
        assert sum(turn["phase"] != "Waiting" for turn in turns.values()) <= 1, turns
        granted.update(name for name, turn in turns.items() if turn["phase"] == "Granted")
        return len(granted) == len(sites) and not turns

    with writing_by_name(guestbook) as acknowledged:
        wait_until(lambda: acknowledged, "the client writes")
        for site in sites:
            site.shell(security_update())
            done = guestbook.operator.provision("cluster", site.name, f"--inventory={inventory}")
            assert done.code == 0, done.out + done.err
        wait_until(have_ended, "both sites have had their turns", timeout=1200)
        count = len(acknowledged)
        wait_until(lambda: len(acknowledged) > count, "the client still writes")

    waits = sorted((later - earlier, earlier) for earlier, later in itertools.pairwise(acknowledged.values()))
    for seconds, began in waits[:-4:-1]:
        print(f"at {time.strftime('%X', time.localtime(began))}, the client waited {seconds:.1f} s; the target is 15 s")
    assert acknowledged.keys() <= guestbook.names(guestbook.east)
    operations = guestbook.federation.get("dataoperations", "--all-namespaces")["items"]
    assert [(each["spec"]["type"], each["status"]["result"]) for each in operations] == [("Move", "Succeeded")] * 2
    earlier = {each["metadata"]["uid"] for each in operations}
    print(
        f"{len(acknowledged)} writes; the moves took {[each['status']['move'].get('downtime') for each in operations]}"
    )
    for site, boot in zip(sites, boots, strict=True):
        assert (site.shell(VERSIONS), site.shell(BOOT_ID) != boot) == ("2 1 ", True)
    guestbook.wait_until_protected(guestbook.east)

    with writing_by_name(guestbook) as acknowledged:
        guestbook.east.shell(NEEDS_REBOOT)
        done = guestbook.operator.provision("os-update", guestbook.east.name, timeout=1200)
        assert done.code == 0, done.out + done.err
        print(done.err)
        wait_until(have_ended, "the command's turn has ended", timeout=600)
    assert acknowledged.keys() <= guestbook.names(guestbook.east)
    operations = guestbook.federation.get("dataoperations", "--all-namespaces")["items"]
    assert [each["status"]["result"] for each in operations if each["metadata"]["uid"] not in earlier] == [
        "Succeeded"
    ] * 2
