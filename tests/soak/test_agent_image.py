"""The exported image of the federation's agent has both architectures, and starts in a real containerd."""

import json
import os
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from cluster.settings import FEDERATION_AGENT_IMAGE
from tests.integration.kubelet.containerd_host import running_containerd

pytestmark = pytest.mark.timeout(1200)
ELF_MACHINES = {"amd64": 62, "arm64": 183}


def output_of(*argv, **variables):
    done = subprocess.run(argv, env=os.environ | variables, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_exported_image_has_both_architectures_and_starts(tmp_path):
    file, home = tmp_path / "agent.tar", os.environ.get("HANSE_TEST_HOME", "/var/tmp/hanse-test-home")
    command = Path(sys.executable).with_name("provision"), "images", "export-agent", file, "--json"
    digest = json.loads(output_of(*command, HANSE_HOME=home).splitlines()[-1])["digest"]

    with tarfile.open(file) as archive:

        def blob(digest):
            return archive.extractfile(f"blobs/{digest.replace(':', '/')}")

        def machine_of(manifest):
            with tarfile.open(fileobj=blob(json.load(blob(manifest["digest"]))["layers"][0]["digest"])) as layer:
                return layer.extractfile("usr/bin/python3").read(19)[18]

        manifests = json.load(blob(digest))["manifests"]
        assert {each["platform"]["architecture"]: machine_of(each) for each in manifests} == ELF_MACHINES

    with running_containerd() as host:
        host.import_image(file.read_bytes())
        ctr = "ctr", f"--address={host.directory}/c.sock", "--namespace=k8s.io"
        assert digest in output_of(*ctr, "images", "list", f"name=={FEDERATION_AGENT_IMAGE}")
        python = *ctr, "run", "--rm", "--read-only", FEDERATION_AGENT_IMAGE, f"agent-{os.getpid()}", "python3"
        assert "--federation-server" in output_of(*python, "-m", "federation.agent", "--help")
        count_authorities = "import ssl; print(len(ssl.create_default_context().get_ca_certs()))"
        assert int(output_of(*python, "-c", count_authorities)) > 0
