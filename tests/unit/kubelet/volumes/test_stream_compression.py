"""When a stream of an instant copy is compressed, on links of different speeds."""

import pytest

from cluster.kubelet.volumes.btrfs.compression import WINDOW_FRAMES, Compression

COMPRESSOR = 80
"""Frames a second. It halves them."""


def windows(link_speeds):
    """Return whether each window was compressed. The link sends one frame while the next one is made."""
    compression, compressed = Compression(), []
    for speed in link_speeds:
        compressed.append(is_on := compression.is_on)
        worked, sent = (1 / COMPRESSOR, 0.5 / speed) if is_on else (0, 1 / speed)
        for _ in range(WINDOW_FRAMES):
            assert compression.is_on == is_on
            compression.record(worked, max(sent - worked, 0))
    return compressed


@pytest.mark.parametrize(("speed", "plain"), [(1, 0), (12, 0), (30, 1), (100, 1), (200, 19), (1000, 19)])
def test_only_a_clearly_faster_link_gets_more_than_a_trial_without_compression(speed, plain):
    compressed = windows([speed] * 20)
    assert compressed[0]
    assert compressed.count(False) == plain


def test_a_short_stall_changes_nothing_but_a_link_that_has_become_slow_does():
    assert windows([400, 400, 60, 400, 400, 10, 10, 10]) == [True, False, False, False, False, False, True, True]
