"""`monitoring: {remote_write: […]}` sends Prometheus's samples to a real InfluxDB 1.x."""

import asyncio
import os
import pathlib
import time
from typing import Any

import aiohttp
import pytest

from provisioner.bundle.debian.fetch import unpack_packages
from tests.integration.conftest import release_program
from tests.integration.control_plane_processes import process
from tests.ports import free_ports
from tests.waiting import TIMEOUT

CONFIG = """
global: {{scrape_interval: 1s, scrape_timeout: 1s, external_labels: {{cluster: dev}}}}
remote_write: [{{url: "http://127.0.0.1:{database}/api/v1/prom/write?db=metrics"}}]
scrape_configs: [{{job_name: prometheus, static_configs: [{{targets: ["127.0.0.1:{port}"]}}]}}]
"""
SERIES = 50


@pytest.fixture(scope="module")
def influxd(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Unpack Debian's InfluxDB for these tests."""
    home = pathlib.Path(os.environ.get("HANSE_TEST_HOME", "/var/tmp/hanse-test-home"))
    folder = home / "cache" / "influxdb"
    if not (folder / "usr/bin/influxd").exists():
        unpack_packages({"bookworm": ("influxdb",)}, tmp_path_factory.mktemp("apt"), folder)
    return str(folder / "usr/bin/influxd")


async def test_influxdb_receives_the_samples_of_prometheus(influxd: str, tmp_path: pathlib.Path) -> None:
    port, database, control = free_ports(3)
    environment = {
        "INFLUXDB_HTTP_BIND_ADDRESS": f"127.0.0.1:{database}", "INFLUXDB_BIND_ADDRESS": f"127.0.0.1:{control}",
        "INFLUXDB_META_DIR": f"{tmp_path}/meta", "INFLUXDB_DATA_DIR": f"{tmp_path}/data",
        "INFLUXDB_DATA_WAL_DIR": f"{tmp_path}/wal", "INFLUXDB_REPORTING_DISABLED": "true",
        "INFLUXDB_MONITOR_STORE_ENABLED": "false",
    }  # fmt: skip
    (tmp_path / "prometheus.yml").write_text(CONFIG.format(port=port, database=database))
    reported = [f"{name}={value}" for name, value in environment.items()]
    with process(tmp_path / "influxd.log", "env", "-i", *reported, influxd, "run", "-config", "/dev/null"):
        async with aiohttp.ClientSession() as session, asyncio.timeout(TIMEOUT):

            async def requested(url: str, **params: str) -> Any:
                async with session.get(url, params=params) as response:
                    return await response.json()

            influx, prometheus = f"http://127.0.0.1:{database}/query", f"http://127.0.0.1:{port}/api/v1"
            while True:
                try:
                    await requested(influx, q="CREATE DATABASE metrics")
                    break
                except aiohttp.ClientConnectorError:  # still starting
                    await asyncio.sleep(0.1)
            with process(
                tmp_path / "prometheus.log",
                release_program("prometheus"),
                f"--config.file={tmp_path}/prometheus.yml",
                f"--web.listen-address=127.0.0.1:{port}",
                f"--storage.tsdb.path={tmp_path}/prometheus",
            ):
                arrived: dict[str, Any] = {}
                while len(arrived) < SERIES:
                    arrived = await _arrived(requested, influx)
                for name, (at, value) in sorted(arrived.items())[:SERIES]:
                    query = f'{{__name__="{name}"}}[1m]'
                    response = await requested(f"{prometheus}/query", query=query, time=str(time.time()))
                    kept = [
                        (moment, float(seen))
                        for series in response["data"]["result"]
                        for moment, seen in series["values"]
                    ]
                    assert (at / 1000, float(value)) in kept, name


async def _arrived(requested: Any, influx: str) -> dict[str, tuple[int, float]]:
    """The first sample of each measurement, with its time."""
    response = await requested(
        influx, db="metrics", epoch="ms", q="SELECT value FROM /^(go|process|prometheus)_/ LIMIT 1"
    )
    [result] = response["results"]
    return {series["name"]: (series["values"][0][0], series["values"][0][1]) for series in result.get("series", ())}
