"""Destroying the cluster, while it runs Pods, returns every host to its original state."""

from tests.machines.conftest import Operator, ansible_of
from tests.machines.existing.host_state import Original
from tests.machines.existing.story import MASTER, OLD, assert_error
from tests.machines.existing_hosts import OTHER
from tests.machines.plain_hosts import Hosts


def test_destroy_cleans_reachable_hosts_and_lists_the_others(
    person: Operator, hosts: Hosts, original: Original
) -> None:
    hosts.machines.kill("plain-2")

    done = person.provision("destroy", OTHER)

    assert_error(done, 4, "1 of 3 hosts were not cleaned", "plain-2: ", "--forget-unreachable")
    assert "plain-1" not in done.err.rpartition("Error:")[2]
    assert original.left_on(MASTER) == []


def test_cleaned_hosts_are_identical_to_their_original_state(hosts: Hosts, original: Original) -> None:
    assert hosts.sh(MASTER, "grep -h ^hanse- /etc/passwd /etc/group || true") == ""
    assert original.changed_on_the_master() == []
    assert original.changed_on_the_minimal_host() == []


def test_unreachable_host_is_cleaned_when_it_returns(person: Operator, hosts: Hosts, original: Original) -> None:
    rejected = person.provision("cluster", OTHER, "--provider", "static")
    assert_error(rejected, 1, f"cluster {OTHER} is partially destroyed", f"provision destroy {OTHER}")
    hosts.machines.start("plain-2")
    hosts.await_boot(OLD)

    done = person.provision("destroy", OTHER, "--purge")

    assert done.code == 0, done.err
    assert original.left_on(OLD) == []
    assert not (person.home / "clusters" / OTHER).exists()
    assert ansible_of(person.home) == []
