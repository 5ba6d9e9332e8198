"""Hosts pass a release on to each other, and an upgrade sends only the files that differ."""

import dataclasses
import json
import re

import pytest

from provisioner.phases.distribution.relay import PORT
from tests.long_runs import long_run
from tests.machines.conftest import run
from tests.machines.other_releases import installed_archive
from tests.machines.separate_operators import new_operators, plain_hosts
from tests.waiting import eventually

pytestmark = [long_run, pytest.mark.timeout(1200)]

NAME = "relay"
FIRST, ALL = 3, 6
MARKER = "site-packages/cluster/relayed.txt"
HASHES = "cd /opt/hanse/current/ && find . -type f -print0 | sort -z | xargs -0 sha256sum | sha256sum"


@pytest.fixture(scope="module")
def hosts(operator):
    with plain_hosts(operator, NAME, ALL) as created:
        yield created


@pytest.fixture(scope="module")
def person(operator):
    with new_operators(operator, NAME, 1, {}) as [user]:
        yield user


def inventory(hosts, count, folder):
    some = dataclasses.replace(hosts, spec=dataclasses.replace(hosts.spec, hosts=hosts.spec.hosts[:count]))
    return f"--inventory={some.write_inventory(folder / 'hosts.yaml')}"


def bytes_sent(hosts):
    """Return the bytes that this machine has sent to the hosts. The bridge does not count those between hosts."""
    [route] = json.loads(run(["ip", "-json", "route", "get", hosts.spec.hosts[0].address]).out)
    [link] = json.loads(run(["ip", "-json", "-stats", "link", "show", route["dev"]]).out)
    return link["stats64"]["tx"]["bytes"]


def provision(person, hosts, *arguments):
    """Return the messages of a command, and the bytes that it sent in multiples of the release's archive."""
    before = bytes_sent(hosts)
    done = person.try_provision(*arguments)
    assert done.code == 0, done.err + done.out
    sent = bytes_sent(hosts) - before
    print(done.err, f"{arguments[0]} sent {sent / 1e6:.1f} MB")
    leftovers = (
        f"ls -A /opt/hanse/releases 2>&1 | grep -e transfer -e partial; grep -i ':{PORT:x} .* 0A ' /proc/net/tcp; :"
    )
    eventually(lambda: not any(hosts.sh(number, leftovers) for number in range(ALL)), "the hosts have cleaned up")
    return done.err, sent / installed_archive(person).stat().st_size


def test_new_cluster_gets_one_upload(person, hosts, tmp_path):
    arguments = ("cluster", NAME, inventory(hosts, FIRST, tmp_path), "--accept-new-host-keys")
    messages, copies = provision(person, hosts, *arguments)

    assert len(re.findall(r"received release .* from ", messages)) == FIRST - 1
    assert copies < 1.6


def test_added_hosts_get_one_upload(person, hosts, tmp_path):
    arguments = ("nodes", "add", NAME, inventory(hosts, ALL, tmp_path), "--accept-new-host-keys")
    messages, copies = provision(person, hosts, *arguments)

    assert len(re.findall(r"received release .* from ", messages)) == ALL - FIRST - 1
    assert copies < 1.6


def test_upgrade_sends_the_changes_and_replaces_a_damaged_file(person, hosts, tmp_path):
    release = person.import_release(tmp_path, MARKER, "upgraded\n")
    hosts.sh(ALL - 1, "echo damaged >> /opt/hanse/current/images/federation-agent.tar")

    messages, copies = provision(person, hosts, "upgrade", NAME, f"--to={release}", "--batch=100")

    assert messages.count("the changes since") >= ALL - 1
    assert copies < 1.4, "at most the damaged host needs the whole release"
    assert len({hosts.sh(number, HASHES) for number in range(ALL)}) == 1
    assert hosts.sh(0, f"cat /opt/hanse/current/{MARKER}") == "upgraded\n"


def test_rollback_sends_no_release(person, hosts):
    messages, _ = provision(person, hosts, "upgrade", NAME, "--back", "--batch=100")

    assert "received release" not in messages
    assert {hosts.sh(number, f"test -e /opt/hanse/current/{MARKER} || echo old") for number in range(ALL)} == {"old\n"}
