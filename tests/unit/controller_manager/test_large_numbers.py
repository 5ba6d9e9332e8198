"""A large number in a small object costs the controllers neither time nor memory."""

import datetime
from collections.abc import Callable

import pytest
from hypothesis import given, strategies as st

from cluster.controller_manager.endpoints.service_endpoints import ports_at
from cluster.controller_manager.jobs.index_set import IndexSet
from cluster.controller_manager.jobs.job_indexes import INDEX, format_indexes, index_of, next_indexes, parse_indexes
from cluster.controller_manager.jobs.job_policies import met_success_rule
from cluster.controller_manager.pod_batch import BURST
from cluster.controller_manager.workloads.stateful_rollout import plan_step
from cluster.machinery.cron_schedule import CronError, Schedule, latest_scheduled_time
from tests.cpu_time import grows_linearly

LARGEST = 2**31 - 1
NOW = datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC)
INDEXES = st.sets(st.integers(0, 20))


@given(INDEXES, INDEXES, st.integers(0, 25))
def test_index_set_behaves_like_a_set(first: set[int], second: set[int], stop: int) -> None:
    left, other = IndexSet().with_indexes(first), IndexSet().with_indexes(second)
    assert list(left | other) == sorted(first | second)
    assert (len(left), left.count_common(other), stop in left) == (len(first), len(first & second), stop in first)
    assert list(left.missing(stop)) == sorted(set(range(stop)) - first)
    assert set(parse_indexes(format_indexes(left), stop)) == {index for index in first if index < stop}


@given(st.text("0129,-x²"))
def test_any_text_gives_indexes_below_the_completions(text: str) -> None:
    assert set(parse_indexes(text, 50)) <= set(range(50))


def test_index_ranges_cost_by_their_number_and_not_their_length() -> None:
    job = {"spec": {"completions": LARGEST, "successPolicy": {"rules": [{"succeededIndexes": f"0-{LARGEST - 1}"}]}}}
    almost = parse_indexes(f"0-{LARGEST - 2}")
    assert met_success_rule(job, almost) is None
    assert next_indexes(LARGEST, almost, 5) == [LARGEST - 1]
    assert met_success_rule(job, almost.with_indexes([LARGEST - 1])) == 0
    assert index_of({"metadata": {"annotations": {INDEX: "9" * 5000}}}) is None
    assert grows_linearly(lambda size: lambda: parse_indexes(",".join(str(2 * n) for n in range(size))), 1000)


@pytest.mark.parametrize(("policy", "created"), [("Parallel", BURST), ("OrderedReady", 1)])
@pytest.mark.parametrize("rolling", [{}, {"maxUnavailable": "10%"}])
def test_huge_stateful_set_is_created_in_bursts(policy: str, created: int, rolling: dict[str, str]) -> None:
    spec = {"replicas": LARGEST, "podManagementPolicy": policy, "updateStrategy": {"rollingUpdate": rolling}}
    step = plan_step({"metadata": {"name": "db"}, "spec": spec}, {}, "old", "new", NOW)
    assert [creation.ordinal for creation in step.create] == list(range(created))


@given(st.integers(1, 50), st.integers(-10, 400))
def test_latest_run_of_an_interval_schedule(every: int, elapsed: int) -> None:
    now = NOW + datetime.timedelta(seconds=elapsed)
    runs = [NOW + datetime.timedelta(seconds=second) for second in range(every, elapsed + 1, every)]
    latest = latest_scheduled_time(Schedule.parse(f"@every {every}s"), NOW, now, datetime.UTC)
    assert latest == (runs[-1] if runs else None, min(len(runs), 101))


@given(
    st.text("0159.smhn-").map("@every {}".format)
    | st.lists(st.text("*/,-0129", min_size=1, max_size=4), min_size=5, max_size=5).map(" ".join)
    | st.sampled_from(["@every soon", "@every 500ms", "@every 9999999999999h", "@every 2562047h"])
)
def test_schedule_is_rejected_or_runs_in_the_future(text: str) -> None:
    try:
        schedule = Schedule.parse(text)
    except CronError:
        return
    following = schedule.next_after(NOW, datetime.UTC)
    assert following is None or following > NOW


def test_named_target_ports_are_resolved_in_linear_time() -> None:
    def prepare(size: int) -> Callable[[], object]:
        service = {"spec": {"ports": [{"name": f"p{n}", "port": 80, "targetPort": f"p{n}"} for n in range(size)]}}
        pod = {"spec": {"containers": [{"ports": [{"name": f"p{n}", "containerPort": n + 1} for n in range(size)]}]}}
        assert [entry.port for entry in ports_at(service, pod)] == list(range(1, size + 1))
        return lambda: ports_at(service, pod)

    assert grows_linearly(prepare, 500)
