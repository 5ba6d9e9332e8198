"""The web UI draws usage history from a real Prometheus."""

import asyncio
import pathlib
import subprocess
import time

import pytest

from tests.integration.conftest import TOKEN, release_program, serving
from tests.integration.federation import chromium
from tests.integration.federation.chromium import NEEDS_CHROMIUM
from tests.integration.prometheus_programs import flags, prometheus, promtool as promtool, value_of, write_pki
from tests.integration.web_page import press_button, shows, sign_in
from tests.ports import free_ports

pytestmark = NEEDS_CHROMIUM
CPU = "node_namespace_pod_container:container_cpu_usage_seconds_total:sum_rate5m"
MEMORY = "node_namespace_pod_container:container_memory_working_set_bytes"
LABELS = '{namespace="shop",pod="web-1"}'
MINUTES = 60
POINTS = "document.querySelector('.chart-line')?.getAttribute('d').split(/[ML]/).length - 1"


def hour(now: float) -> str:
    """Return an hour of samples: CPU rises from half a core to two, and memory is constant."""
    lines = []
    for name, value in ((CPU, lambda minute: 0.5 + 1.5 * minute / MINUTES), (MEMORY, lambda _: 310 << 20)):
        lines += [f"# TYPE {name} gauge"]
        lines += [f"{name}{LABELS} {value(at)} {now - 60 * (MINUTES - at):.0f}" for at in range(MINUTES + 1)]
    return "\n".join([*lines, "# EOF\n"])


@pytest.fixture
def stored_samples(promtool: str, tmp_path: pathlib.Path) -> None:
    """Load the samples into Prometheus's data directory."""
    (tmp_path / "hour").write_text(hour(time.time()))
    make = [promtool, "tsdb", "create-blocks-from", "openmetrics", str(tmp_path / "hour"), str(tmp_path / "data")]
    subprocess.run(make, check=True, capture_output=True)


async def test_charts_show_the_last_hour(etcd_url: str, stored_samples: None, tmp_path: pathlib.Path) -> None:
    release_program("prometheus")
    write_pki(tmp_path)
    port, own = free_ports(2)
    with chromium.browser(tmp_path / "browser") as address:
        async with (
            serving(etcd_url, tmp_path / "server", *flags(tmp_path, port, own)) as api,
            prometheus(tmp_path, own, "global: {}"),
            chromium.page(address) as page,
        ):
            async with asyncio.timeout(60):
                while not await value_of(api, CPU):  # noqa: ASYNC110  # the other side is a server
                    await asyncio.sleep(0.2)
            await sign_in(page, api.url, TOKEN)
            await shows(page, "2 · peak 2", "310 MiB · peak 310 MiB")
            assert MINUTES < await page.run(POINTS) <= 2 * MINUTES + 1
            await press_button(page, "24 h")
            await page.until(f"{POINTS} < 15")
            assert page.complaints == []
