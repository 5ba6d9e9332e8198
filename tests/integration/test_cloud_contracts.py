"""The simulated clouds pass the published contract. The hypervisors' own test files run it for them."""

import pytest

from provisioner.machines.cloud.machines import CloudMachines
from provisioner.testing import ProviderContract
from tests.hetzner_server import hetzner_server
from tests.long_runs import long_run
from tests.moto_server import moto_server

pytestmark = [long_run, pytest.mark.timeout(1200), pytest.mark.usefixtures("dialled")]


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setitem(CloudMachines.__init__.__kwdefaults__, "visibility_timeout", 0.0)
    monkeypatch.setitem(CloudMachines.__init__.__kwdefaults__, "poll_interval", 0.01)


class TestAws(ProviderContract):
    @pytest.fixture
    def machines(self, tmp_path, monkeypatch):
        for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
            monkeypatch.setenv(name, "made-up")
        monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        with moto_server(tmp_path / "log") as url:
            monkeypatch.setenv("AWS_ENDPOINT_URL", url)
            yield {"provider": "aws", "region": "eu-west-1", "admin_cidrs": ["198.51.100.7/32"]}


class TestHetzner(ProviderContract):
    @pytest.fixture
    def machines(self, monkeypatch):
        monkeypatch.setenv("HCLOUD_TOKEN", "made-up")
        with hetzner_server() as (endpoint, _):
            monkeypatch.setenv("HCLOUD_ENDPOINT", endpoint)
            yield {"provider": "hetzner", "admin_cidrs": ["198.51.100.7/32"]}
