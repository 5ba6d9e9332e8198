"""/metrics/slis reports each health check."""

from cluster.apiserver.non_resource import health
from cluster.machinery.go_compat.url_query import Query


async def test_indicators_show_the_current_state_and_count_results() -> None:
    async def etcd() -> str:
        return "unreachable"

    checks = health.Health({"readyz": {"ping": health.ping, "etcd": etcd}})
    await checks.serve("/readyz/etcd", Query())
    assert [line for line in (await checks.indicators()).splitlines() if not line.startswith("#")] == [
        'kubernetes_healthcheck{name="ping",type="readyz"} 1',
        'kubernetes_healthcheck{name="etcd",type="readyz"} 0',
        'kubernetes_healthchecks_total{name="etcd",status="error",type="readyz"} 2',
        'kubernetes_healthchecks_total{name="ping",status="success",type="readyz"} 1',
    ]
