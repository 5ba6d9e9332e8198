"""Tests how the metrics of workers are combined."""

from cluster.apiserver.worker_processes.metrics_sum import MetricsSum


def page(requests: int, running: int, healthy: int, config: str) -> str:
    return (
        f'# TYPE requests_total counter\nrequests_total{{path="a b"}} {requests}\n'
        f'# TYPE seconds histogram\nseconds_bucket{{le="+Inf"}} {requests}\nseconds_sum 0.25\n'
        f"# TYPE running gauge\nrunning {running}\n"
        f"# TYPE kubernetes_healthcheck gauge\nkubernetes_healthcheck {healthy}\n"
        f'# TYPE config_info gauge\nconfig_info{{hash="{config}"}} 1\n'
    )


def two_workers(first: str, second: str) -> MetricsSum:
    total = MetricsSum()
    for worker, text in enumerate((first, second)):
        total.add(worker)
        total.record(worker, text)
    return total


def samples(total: MetricsSum) -> list[str]:
    return [line for line in total.lines() if not line.startswith("#")]


def test_values_are_summed_except_states() -> None:
    assert samples(two_workers(page(2, 1, 1, "a"), page(3, 4, 0, "a"))) == [
        'requests_total{path="a b"} 5',
        'seconds_bucket{le="+Inf"} 5',
        "seconds_sum 0.5",
        "running 5",
        "kubernetes_healthcheck 0",
        'config_info{hash="a"} 1',
    ]


def test_a_configuration_is_shown_only_if_every_worker_has_it() -> None:
    assert not any("config_info" in line for line in samples(two_workers(page(1, 1, 1, "a"), page(1, 1, 1, "b"))))


def test_counters_survive_an_exit_and_late_pages() -> None:
    total = two_workers(page(2, 1, 1, "a"), page(3, 4, 1, "a"))
    total.remove(1)
    total.record(1, page(9, 9, 1, "a"))
    total.record(0, page(1, 1, 1, "a"))
    assert {'requests_total{path="a b"} 5', "running 1"} <= set(samples(total))


def test_a_series_that_a_worker_no_longer_reports_is_dropped() -> None:
    total = two_workers(page(1, 1, 1, "a"), "")
    total.record(0, "# TYPE requests_total counter\n")
    assert 'requests_total{path="a b"} 1' in samples(total)
    for _ in range(9):
        total.record(0, "# TYPE requests_total counter\n")
    assert samples(total) == []
