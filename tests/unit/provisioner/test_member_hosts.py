"""The comparison of etcd's members with the hosts, the order of new peer URLs, and SSH keys that follow their hosts."""

import itertools
from urllib.parse import urlsplit

import pytest

from inventory.model import HostSpec, SshSettings
from provisioner.operations.etcd import EtcdMember
from provisioner.operations.member_hosts import compare_members, next_peer_urls, relay_routes
from provisioner.phases.host_pins import with_carried_pins, with_settled_pins


def host(name, number, port=22):
    return HostSpec(name=name, address=f"192.0.2.{number}", ssh=SshSettings(port=port))


def member(name, number, *, is_learner=False):
    return EtcdMember(name, f"{name or 'new'}-id", (host(name, number).etcd_peer_url,), is_learner)


def kinds(*arguments):
    return [(mismatch.kind, mismatch.name) for mismatch in compare_members(*arguments)]


def test_members_are_matched_by_name_and_by_address_only_until_they_have_one():
    hosts = [host("a", 1), host("b", 2), host("c", 3), host("d", 4), host("e", 5)]
    listed = [member("a", 1), member("b", 3), member("old", 4), member("", 5, is_learner=True)]

    assert kinds(listed, hosts) == [
        *[("address", "b"), ("no-host", "old"), ("learner", "e")],
        *[("missing", "c"), ("missing", "d")],
    ]
    assert kinds(listed, hosts, ["b", "c", "d", "e", "old"]) == [("address", "b")]


def endpoint(url):
    return urlsplit(url).hostname, urlsplit(url).port


def updated(listed, updates):
    for changed, url in updates:
        assert all(url not in other.peer_urls for other in listed), "etcd rejects the URL"
        listed = [other._replace(peer_urls=(url,)) if other.id == changed.id else other for other in listed]
    return listed


@pytest.mark.parametrize("numbers", list(itertools.permutations(range(1, 6), 3)))
def test_any_new_addresses_are_reached_in_two_rounds_of_working_urls_even_after_an_interruption(numbers):
    listed = [member(name, number) for number, name in enumerate("abc", 1)]
    hosts = [host(name, number) for name, number in zip("abc", numbers, strict=True)]
    wanted, first = {each.name: each.etcd_peer_url for each in hosts}, next_peer_urls(listed, hosts)

    assert all(endpoint(url) == endpoint(wanted[changed.name]) for changed, url in first)
    for done in range(len(first) + 1):
        now, routes = updated(listed, first[:done]), relay_routes(listed, hosts, first)
        assert all(routes[each.peer_urls[0]] == wanted[each.name] for each in now)
        for _ in range(2):
            now = updated(now, next_peer_urls(now, hosts))
        assert not compare_members(now, hosts)


def test_a_url_is_not_reused_while_a_lagging_member_has_it_for_another_host():
    lagging = [member("a", 1), member("b", 2)]
    listed, hosts = [member("a", 3), member("b", 2)], [host("a", 3), host("b", 1)]

    assert [url for _, url in next_peer_urls(listed, hosts, [lagging])] == ["https://192.0.2.1:02380"]


PINS = "192.0.2.1 ssh-ed25519 A\n192.0.2.2 ssh-ed25519 B\n192.0.2.3 ssh-ed25519 C\n192.0.2.9 ssh-ed25519 bastion\n"
MOVES = [(host("a", 1), host("a", 2)), (host("b", 2), host("b", 1)), (host("c", 3), host("c", 4, port=2222))]


def test_keys_follow_their_hosts_once_the_record_has_the_new_addresses():
    recorded = {"a": "192.0.2.2", "b": "192.0.2.1", "c": "[192.0.2.4]:2222"}

    settled = with_settled_pins(with_carried_pins(PINS, MOVES), recorded, ["192.0.2.1", "192.0.2.2", "192.0.2.3"])

    assert sorted(settled.splitlines()) == [
        *["192.0.2.1 ssh-ed25519 B", "192.0.2.2 ssh-ed25519 A"],
        *["192.0.2.9 ssh-ed25519 bastion", "[192.0.2.4]:2222 ssh-ed25519 C"],
    ]
    assert with_settled_pins(settled, recorded) == settled


def test_a_move_that_was_not_stored_leaves_the_keys_as_they_were():
    recorded = {"a": "192.0.2.1", "b": "192.0.2.2", "c": "192.0.2.3"}

    assert with_settled_pins(with_carried_pins(PINS, MOVES), recorded, recorded.values()) == PINS


def test_accepting_new_keys_leaves_only_unknown_addresses_without_a_key():
    carried = with_carried_pins(PINS, MOVES, accepts_new=True)

    assert "192.0.2.4" not in carried
    assert "192.0.2.2 ssh-ed25519 A" in carried
