"""What a release needs for the DNS providers."""

import importlib.util
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from inventory.model import FederationSettings, ZoneSettings
from provisioner.bundle.services import unused_cloudflare_apis
from provisioner.errors import InventoryError
from provisioner.facts.host_facts import HostFacts
from provisioner.phases.start_name_servers import require_dns_provider
from provisioner.state import ClusterHome


def test_no_part_of_cloudflares_sdk_that_hosts_import_is_deleted():
    script = "import sys, cloudflare.resources.dns, cloudflare.resources.zones; print(*sys.modules)"
    imported = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True).stdout.split()
    deleted = unused_cloudflare_apis(Path(importlib.util.find_spec("cloudflare").origin).parents[1])

    assert len(deleted) > 100
    assert not {".".join(path.parts[-3:]) for path in deleted} & set(imported)


def test_provider_that_the_release_lacks_is_rejected(tmp_path):
    def require(provider):
        spec = SimpleNamespace(federation=FederationSettings(zone="a.test", served=ZoneSettings(provider=provider)))
        facts = {"m": HostFacts(releases={"digest": {}}, declared_features={"digest": ["runtime"]})}
        require_dns_provider(SimpleNamespace(spec=spec, facts=facts, home=ClusterHome(tmp_path, "dev")), "digest")

    require("route53")
    with pytest.raises(InventoryError, match="does not support the DNS provider hetzner"):
        require("hetzner")
