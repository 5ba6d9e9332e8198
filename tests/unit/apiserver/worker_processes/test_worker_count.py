"""The number of workers follows the flag, the store and the resources of the host."""

from pathlib import Path

import pytest

from cluster.apiserver.app import Apiserver
from cluster.apiserver.flags import options
from cluster.apiserver.flags.upstream_defaults import with_upstream_defaults
from cluster.apiserver.limits.share import Share
from cluster.apiserver.worker_processes import count

GIB = 1 << 30
ETCD, EMBEDDED = "--etcd-servers=http://127.0.0.1:1", "--etcd-servers=embedded://:memory:"


@pytest.mark.parametrize(
    ("cpus", "gibibytes", "workers"), [(0.5, 1, 1), (2, 64, 1), (16, 7.7, 1), (4, 15.6, 2), (16, 15.6, 3), (96, 512, 8)]
)
def test_the_default_follows_cpus_and_memory(cpus: float, gibibytes: float, workers: int) -> None:
    assert count.for_resources(cpus, gibibytes * GIB) == workers


@pytest.mark.parametrize(
    ("membership", "files"),
    [
        (
            "0::/a/b",
            {
                "a/b/cpu.max": "max 100000",
                "a/cpu.max": "250000 100000",
                "a/b/memory.max": "4096",
                "a/memory.max": "max",
            },
        ),
        (
            "3:cpu,cpuacct:/a\n2:memory:/a",
            {
                "cpu,cpuacct/a/cpu.cfs_quota_us": "250000",
                "cpu,cpuacct/a/cpu.cfs_period_us": "100000",
                "cpu,cpuacct/cpu.cfs_quota_us": "-1",
                "cpu,cpuacct/cpu.cfs_period_us": "100000",
                "memory/memory.limit_in_bytes": "4096",
            },
        ),
    ],
)
def test_limits_of_parent_cgroups_count(tmp_path: Path, membership: str, files: dict[str, str]) -> None:
    for name, content in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(content + "\n")
    assert count.cgroup_limits(tmp_path, membership) == ([2.5], [4096])


def test_an_embedded_store_and_envtest_have_one_worker() -> None:
    assert options.parse([ETCD]).workers is None
    assert options.parse([EMBEDDED, "--workers=auto"]).workers == 1
    assert options.parse(with_upstream_defaults([ETCD])).workers == 1
    assert options.parse(with_upstream_defaults([ETCD, "--workers", "3"])).workers == 3


@pytest.mark.parametrize(
    ("flags", "reason"),
    [([EMBEDDED, "--workers=2"], "needs etcd"), ([ETCD, "--workers=0"], "from 1 to"), ([ETCD, "--workers=x"], "auto")],
)
def test_an_impossible_number_is_rejected(flags: list[str], reason: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        options.parse(flags)
    assert reason in capsys.readouterr().err.splitlines()[-1]


def test_a_server_inside_another_program_has_no_workers() -> None:
    with pytest.raises(ValueError, match="shares its process"):
        Apiserver(options.parse([ETCD, "--workers=2"]))


@pytest.mark.parametrize(("total", "parts"), [(10, [4, 3, 3]), (2, [1, 1, 1]), (0, [0, 0, 0])])
def test_shares_add_up_to_the_limit(total: int, parts: list[int]) -> None:
    assert [Share(index, len(parts)).of(total) for index in range(len(parts))] == parts
