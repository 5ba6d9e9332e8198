"""What a release needs for the DNS providers."""

import importlib.util
import subprocess
import sys
from pathlib import Path

from provisioner.bundle.services import unused_cloudflare_apis


def test_no_part_of_cloudflares_sdk_that_hosts_import_is_deleted():
    script = "import sys, cloudflare.resources.dns, cloudflare.resources.zones; print(*sys.modules)"
    imported = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True).stdout.split()
    deleted = unused_cloudflare_apis(Path(importlib.util.find_spec("cloudflare").origin).parents[1])

    assert len(deleted) > 100
    assert not {".".join(path.parts[-3:]) for path in deleted} & set(imported)
