"""How long the kernel needs to free deleted copies, from samples of those that wait."""

import pytest

from cluster.kubelet.volumes.btrfs.cleaning import Cleaning


def observed(samples):
    cleaning = Cleaning()
    for now, deleted in samples:
        cleaning.observe(deleted, now)
    return cleaning


@pytest.mark.parametrize(
    ("samples", "seconds"),
    [
        ([(0, {1}), (2, set())], 0),
        ([(0, {1}), (2, {1, 2}), (8, {1, 2}), (10, set())], 8),
        ([(0, {1}), (8, {1}), (10, set()), (99, set())], 0),
        ([(0, {1}), (2, {1, 2}), (4, {1}), (200, {1})], 0),
    ],
    ids=["quick", "slow", "forgotten", "kept open by a process"],
)
def test_the_longest_recent_wait(samples, seconds):
    assert observed(samples).seconds == seconds


def test_only_a_new_deletion_wakes_the_kernel():
    cleaning = Cleaning()
    samples = [set(), {1}, {1}, {1, 2}, {1}, {1}]
    woken = [cleaning.observe(deleted, now) for now, deleted in enumerate(samples)]
    assert woken == [False, True, False, True, False, False]


def test_one_slow_deletion_is_not_enough_and_slow_ones_are_forgotten():
    samples = [(0, {1, 2, 3}), (6, {1, 2, 3}), (10, {4}), (16, {4}), (20, {5}), (26, {5})]
    assert not observed(samples[:4]).is_slow(16)
    assert observed(samples).is_slow(26)
    assert not observed(samples).is_slow(301)


def test_frequent_commits_end_for_a_subvolume_that_a_process_keeps_open():
    cleaning = observed([(0, {1}), (50, {1, 2})])
    assert [cleaning.needs_commits(now) for now in (51, 61, 111)] == [{1, 2}, {2}, set()]
