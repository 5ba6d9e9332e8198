"""Several groups run at a time, in their order."""

import threading

from tests.groups.jobs import run_jobs
from tests.groups.running import job_environment
from tests.waiting import TIMEOUT


def test_concurrent_groups_get_different_jobs_and_none_overtakes_one_that_runs_alone():
    names = ["long", "short", "third", "workers", "late", "last"]
    may_end, numbers, ended, ended_before = {name: threading.Event() for name in names}, {}, [], {}

    def may_start(name):
        ended_before[name] = len(ended)
        return name != "late"

    def run(name, number):
        numbers[name] = number
        assert may_end[name].wait(TIMEOUT)
        return name

    outcomes = run_jobs(names, run, jobs=2, alone={"workers"}, may_start=may_start)
    for name in ("short", "third", "long", "workers", "last"):
        may_end[name].set()
        ended.append(next(outcomes))

    assert (ended, list(outcomes)) == (["short", "third", "long", "workers", "last"], [])
    assert numbers == {"long": 0, "short": 1, "third": 1, "workers": 0, "last": 0}
    assert ended_before == {"long": 0, "short": 0, "third": 1, "workers": 3, "late": 3, "last": 4}


def test_a_second_job_has_its_own_home_and_the_same_cache(tmp_path, monkeypatch):
    monkeypatch.setenv("HANSE_TEST_HOME", str(tmp_path / "home"))

    assert job_environment(0) == {}
    assert job_environment(1) == job_environment(1) == {"HANSE_TEST_HOME": str(tmp_path / "home-2")}
    assert (tmp_path / "home-2/cache").samefile(tmp_path / "home/cache")
