"""When eviction thresholds and pressure conditions start and stop being met."""

from collections.abc import Mapping

import pytest

from cluster.kubelet.configuration import KubeletSettings, SettingsError, from_configuration
from cluster.kubelet.node.eviction import observations
from cluster.kubelet.node.eviction_signals import (
    Observation,
    Pressures,
    Signal,
    parts_of,
    reclaims_images,
    thresholds_of,
)
from cluster.kubelet.node.status import Disk, Pressure

GI = 1 << 30


def seen(**left: int) -> Mapping[Signal, Observation]:
    """Return observations by signal name, each with a capacity of 1000."""
    return {Signal[name]: Observation(amount, 1000) for name, amount in left.items()}


def test_by_default_memory_disk_and_inodes_are_kept_free() -> None:
    thresholds = KubeletSettings(node_name="n").eviction_thresholds

    assert {t.signal.value: t.amount for t in thresholds} == {
        "memory.available": "100Mi",
        "nodefs.available": "10%",
        "nodefs.inodesFree": "5%",
        "imagefs.available": "10%",
        "imagefs.inodesFree": "5%",
    }


def test_memory_is_reclaimed_before_disk() -> None:
    pressures = Pressures(thresholds_of({"nodefs.available": "10%", "memory.available": "100"}, {}, {}, {}))

    shortages = pressures.evaluate(seen(NODEFS=99, MEMORY=99), 0)

    assert [(s.resource, s.available, s.wanted) for s in shortages] == [
        ("memory", 99, 100),
        ("ephemeral-storage", 99, 100),
    ]
    assert set(pressures.conditions) == {"MemoryPressure", "DiskPressure"}


@pytest.mark.parametrize("signal", ["NODEFS_INODES", "IMAGEFS", "IMAGEFS_INODES", "NODEFS"])
def test_all_disk_signals_cause_disk_pressure(signal: str) -> None:
    pressures = Pressures(thresholds_of({Signal[signal].value: "5%"}, {}, {}, {}))

    assert pressures.evaluate(seen(**{signal: 50}), 0) == []
    assert pressures.evaluate(seen(**{signal: 49}), 1) != []
    assert pressures.conditions == ("DiskPressure",)


def test_soft_threshold_sets_condition_immediately_but_delays_eviction() -> None:
    pressures = Pressures(thresholds_of({}, {"memory.available": "20%"}, {"memory.available": 90}, {}))

    assert pressures.evaluate(seen(MEMORY=100), 0) == []
    assert pressures.conditions == ("MemoryPressure",)
    assert pressures.evaluate(seen(MEMORY=100), 89) == []
    assert [s.grace for s in pressures.evaluate(seen(MEMORY=100), 90)] == [90]


def test_recovery_restarts_the_grace_period() -> None:
    pressures = Pressures(thresholds_of({}, {"memory.available": "20%"}, {"memory.available": 90}, {}))
    pressures.evaluate(seen(MEMORY=100), 0)
    pressures.evaluate(seen(MEMORY=300), 80)

    assert pressures.evaluate(seen(MEMORY=100), 100) == []


def test_eviction_continues_until_minimum_reclaim() -> None:
    pressures = Pressures(thresholds_of({"nodefs.available": "100"}, {}, {}, {"nodefs.available": "50"}))

    assert pressures.evaluate(seen(NODEFS=120), 0) == [], "nothing was short yet"
    assert pressures.evaluate(seen(NODEFS=99), 1) != []
    assert pressures.evaluate(seen(NODEFS=149), 2) != []
    assert pressures.evaluate(seen(NODEFS=150), 3) == []
    assert pressures.evaluate(seen(NODEFS=149), 4) == []


def test_a_condition_lasts_for_its_transition_period() -> None:
    pressures = Pressures(thresholds_of({"pid.available": "10%"}, {}, {}, {}), transition_seconds=300)
    pressures.evaluate(seen(PIDS=1), 0)

    assert pressures.evaluate(seen(PIDS=900), 299) == []
    assert pressures.conditions == ("PIDPressure",)
    pressures.evaluate(seen(PIDS=900), 300)
    assert pressures.conditions == ()


def test_imagefs_defaults_to_nodefs() -> None:
    pressure = Pressure(GI, 5 * GI, 10 * GI, 100, 1000, inodes_free=7, inodes=70)

    shared = observations(pressure, 4 * GI, None)
    apart = observations(pressure, 4 * GI, Disk(GI, 2 * GI, 0, 0))

    assert shared[Signal.IMAGEFS] == shared[Signal.NODEFS] == Observation(5 * GI, 10 * GI)
    assert shared[Signal.PIDS] == Observation(900, 1000)
    assert apart[Signal.IMAGEFS] == Observation(GI, 2 * GI)
    assert Signal.IMAGEFS_INODES not in apart, "a file system without a limit of inodes"


@pytest.mark.parametrize(
    ("signal", "apart", "images_go", "parts"),
    [
        (Signal.NODEFS, False, True, {"layers", "logs", "volumes"}),
        (Signal.IMAGEFS, False, True, {"layers", "logs", "volumes"}),
        (Signal.NODEFS, True, False, {"logs", "volumes"}),
        (Signal.IMAGEFS_INODES, True, True, {"layers"}),
        (Signal.MEMORY, False, False, {"layers", "logs", "volumes"}),
    ],
)
def test_only_data_on_the_full_disk_counts(signal: Signal, apart: bool, images_go: bool, parts: set[str]) -> None:
    assert reclaims_images(signal, separate_image_fs=apart) == images_go
    assert set(parts_of(signal, separate_image_fs=apart)) == parts


def test_a_configuration_adds_to_the_defaults() -> None:
    document = {
        "evictionHard": {"memory.available": "200Mi", "pid.available": "5%", "imagefs.available": "0%"},
        "evictionSoft": {"nodefs.available": "20%"},
        "evictionSoftGracePeriod": {"nodefs.available": "1m30s"},
        "evictionMinimumReclaim": {"nodefs.available": "1Gi"},
        "evictionMaxPodGracePeriod": 60,
        "evictionPressureTransitionPeriod": "30s",
    }

    settings = KubeletSettings(node_name="n", **from_configuration(document))

    thresholds = {(t.signal.value, t.grace): (t.amount, t.reclaim) for t in settings.eviction_thresholds}
    assert thresholds == {
        ("memory.available", 0.0): ("200Mi", ""),
        ("nodefs.available", 0.0): ("10%", "1Gi"),
        ("nodefs.inodesFree", 0.0): ("5%", ""),
        ("imagefs.inodesFree", 0.0): ("5%", ""),
        ("pid.available", 0.0): ("5%", ""),
        ("nodefs.available", 90.0): ("20%", "1Gi"),
    }
    assert (settings.eviction_max_grace, settings.eviction_transition) == (60, 30.0)


@pytest.mark.parametrize(
    ("document", "said"),
    [
        ({"evictionHard": {"swap.available": "1Gi"}}, "unsupported eviction signal swap.available"),
        ({"evictionSoft": {"memory.available": "1Gi"}}, "grace period must be specified"),
        ({"evictionHard": {"pid.available": "101%"}}, "must be from 0% to 100%"),
        ({"evictionHard": {"memory.available": "lots"}}, "memory.available must be .*: lots"),
    ],
)
def test_invalid_thresholds_are_rejected(document: dict[str, object], said: str) -> None:
    with pytest.raises(SettingsError, match=said):
        from_configuration(document)
