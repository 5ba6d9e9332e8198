"""The checks of `provision verify --provider` fail when the provider's network does, and follow its features."""

import asyncio
import dataclasses
from types import SimpleNamespace

import pytest

from inventory.sources.cloud import CloudSettings, cloud_cluster
from provisioner.actions.provider_check import checks
from provisioner.actions.provider_check.features import feature_results
from provisioner.machines.registry import descriptor_of

SETTINGS = CloudSettings(
    cluster_id="0", region="r", zones=("r-a",), instance_type="t", image="i", addresses={"c-1": "127.0.0.1"}
)


async def test_firewall_check_fails_only_if_a_server_answers(monkeypatch):
    run, answer = SimpleNamespace(spec=cloud_cluster("c", 1, SETTINGS, "/key")), b""

    async def serve(reader, writer):
        await reader.read(65536)
        writer.write(answer)
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        monkeypatch.setattr(checks, "_INTERNAL_PORTS", [port := server.sockets[0].getsockname()[1]])
        assert "not reachable" in await checks.firewall(run)

        answer = bytes.fromhex("15030300020228")  # the TLS alert handshake_failure
        with pytest.raises(checks.CheckFailed, match=f"reachable from outside: c-1:{port}"):
            await checks.firewall(run)


def test_only_features_that_were_used_pass():
    def statuses(provider, **changes):
        results = feature_results(descriptor_of(provider), dataclasses.replace(SETTINGS, **changes))
        return {result.name: result.status for result in results}

    assert statuses("hetzner") == {"cloud disks": "skipped"}
    assert set(statuses("aws").values()) == {"skipped"}
    assert statuses("aws", spot_workers=True)["spot machines"] == "passed"
    assert statuses("aws", spot_workers=True, full_price=("c-4",))["spot machines"] == "skipped"
