"""
Benchmark where the CPU time of one copy to a warm standby goes, and compare it with the commands of Btrfs alone.

The applications are those of applications.py. HANSE_APPLICATIONS has their numbers, by default "5 20".
"""

import itertools
import os
import statistics
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from cluster.kubelet.volumes.btrfs.pool import Pool
from cluster.machinery.timestamps import parse_time
from federation.applications.description.settings import COPY_SECONDS
from tests.bench.cpu_profile import cpu_profile
from tests.bench.figures import Figures
from tests.bench.local_cluster import HOME
from tests.bench.recovery.applications import SETTLE_SECONDS, Applications
from tests.bench.recovery.sites import note, running_sites
from tests.copies.sites import sh

PERIODS, PERIOD_SECONDS = 3, 4 * COPY_SECONDS
_VOLUMES, _PASSES = 5, 10
_BARE_PASS = """
for volume in $(seq %(volumes)d); do
  [ %(new)d != 0 ] || btrfs -q subvolume create east/$volume
  printf %%550s >> east/$volume/log
  btrfs -q subvolume snapshot -r east/$volume east/$volume-%(new)d
  if [ %(new)d = 0 ]; then
    btrfs -q send east/$volume-0 | btrfs -q receive west/
  else
    btrfs -q send -p east/$volume-%(old)d east/$volume-%(new)d | btrfs -q receive west/
    btrfs -q subvolume delete {east,west}/$volume-%(old)d
  fi
done
"""
_CLEAN = "for pool in east/ west/; do btrfs filesystem sync $pool; btrfs subvolume sync $pool; done"


def measure(figures: Figures) -> None:
    counts = sorted(map(int, os.environ.get("HANSE_APPLICATIONS", "5 20").split()))
    bare = measure_btrfs(figures)
    with running_sites() as sites:
        measure_copies(figures, Applications(sites, counts[-1], has_drills=True), counts, bare)


def measure_btrfs(figures: Figures) -> float:
    """Return the machine's CPU seconds for one copy between two images like a node's, with the kernel's cleanup."""
    with tempfile.TemporaryDirectory(dir=os.environ.get("HANSE_TEST_HOME", HOME.parent)) as folder:
        pools, runs = {name: Pool(Path(tempfile.mkdtemp(dir=folder))) for name in ("east", "west")}, []
        passes = (_BARE_PASS % {"volumes": _VOLUMES, "old": new - 1, "new": new} for new in itertools.count())
        try:
            for name, pool in pools.items():
                pool.provide(2**30)
                Path(folder, name).symlink_to(pool.path)
            sh(next(passes), folder)
            for _ in range(PERIODS):
                with cpu_profile() as seconds:
                    sh("".join(itertools.islice(passes, _PASSES)) + _CLEAN, folder)
                runs.append(seconds.total() / _VOLUMES / _PASSES)
        finally:
            for pool in pools.values():
                pool.remove()
    note(f"Btrfs alone took {', '.join(f'{1000 * run:.0f}' for run in runs)} ms")
    figures.add("Btrfs alone: CPU for one copy", 1000 * statistics.median(runs), "ms")
    return statistics.median(runs)


def measure_copies(figures: Figures, applications: Applications, counts: Sequence[int], bare: float) -> None:
    """All applications write throughout. A cost is the difference from the time when none was protected."""
    names = applications.namespaces
    applications.set_writing(names, "touch")
    time.sleep(SETTLE_SECONDS)
    unprotected = _cores()
    for done, count in itertools.pairwise([0, *counts]):
        applications.protect(names[done:count])
        time.sleep(2 * SETTLE_SECONDS)
        with applications.sites.watching(names[0]) as states:
            cores = _cores()
        cores.subtract(unprotected)
        times = [(seen, parse_time(state["standby"]["time"]).timestamp()) for seen, state in states[1:]]
        interval = (times[-1][1] - times[0][1]) / (len({taken for _, taken in times}) - 1)
        figures.add(f"{count}: CPU for each", 100 * cores.total() / count, "% of a core")
        figures.add(f"{count}: time between copies", interval, "s")
        figures.add(f"{count}: greatest age", max(new[0] - old[1] for old, new in itertools.pairwise(times)), "s")
        figures.add(f"{count}: one copy / Btrfs alone", cores.total() * interval / count / bare, "")
        for program, share in cores.most_common(9):
            figures.add(f"{count}: one copy, {program}", 1000 * share * interval / count, "ms")


def _cores() -> Counter[str]:
    """Return the cores that each program uses, in the period with the median total."""
    periods = []
    for _ in range(PERIODS):
        with cpu_profile() as seconds:
            time.sleep(PERIOD_SECONDS)
        periods.append(Counter({program: used / PERIOD_SECONDS for program, used in seconds.items()}))
    note(f"the machine used {', '.join(f'{100 * each.total():.1f}' for each in periods)} % of a core")
    return sorted(periods, key=Counter.total)[PERIODS // 2]
