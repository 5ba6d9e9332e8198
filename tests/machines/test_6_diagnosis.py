"""A support bundle contains data from all reachable hosts and no secrets."""

import pathlib
import tarfile

from tests.machines.conftest import NAME, WEB, Operator, run_runbook

CANARY = "c4n4ry-0f-a-s3cret"


def test_bundle_is_collected_without_secrets(cluster: Operator, tmp_path: pathlib.Path) -> None:
    cluster.kubectl("create", "secret", "generic", "canary", f"--from-literal=password={CANARY}")
    command = ("--command", "--", "sh", "-c", f"sleep 600; echo {CANARY}")
    cluster.kubectl("run", "canary", f"--image={WEB}", "--save-config", f"--env=A={CANARY}", *command)
    cluster.kubectl("wait", "--for=condition=Ready", "--timeout=120s", "pod/canary")
    target = tmp_path / "diagnosis.tar.gz"

    done = cluster.provision("diagnose", NAME, "--output", str(target))
    cluster.kubectl("delete", "secret/canary", "pod/canary", "--grace-period=1")

    assert done.code == 0, done.err + done.out
    assert target.stat().st_mode & 0o777 == 0o600
    with tarfile.open(target) as tar:
        texts = {name: tar.extractfile(name).read().decode() for name in tar.getnames()}  # type: ignore[union-attr]
    for number in range(1, 6):
        assert f"hosts/{NAME}-{number}/kubelet.log" in {name.removeprefix("diagnosis/") for name in texts}
    assert '"kind"' in texts["diagnosis/api/nodes.json"] or f"{NAME}-1" in texts["diagnosis/api/nodes.json"]
    assert texts["diagnosis/missing.txt"].strip() == ""
    everything = "\n".join(texts.values())
    keys = cluster.home / "clusters" / NAME / "pki"
    lines = [line for path in keys.rglob("*.key") for line in path.read_text("ascii", "ignore").splitlines()]
    assert not [line for line in lines if len(line) > 30 and not line.startswith("-----") and line in everything]
    assert CANARY not in everything
    assert "PRIVATE KEY" not in everything


def test_dead_host_is_listed_and_does_not_block_collection(cluster: Operator, tmp_path: pathlib.Path) -> None:
    assert cluster.provision("machines", "kill", NAME, f"{NAME}-5").code == 0
    target = tmp_path / "diagnosis.tar.gz"

    done = run_runbook(cluster, "diagnostics_bundle", FILE=str(target))
    assert cluster.provision("machines", "start", NAME, f"{NAME}-5").code == 0

    assert done.code == 0, done.err
    with tarfile.open(target) as tar:
        assert f"diagnosis/hosts/{NAME}-1/kubelet.log" in tar.getnames()
        missing = tar.extractfile("diagnosis/missing.txt")
        assert missing is not None
        assert missing.read().decode().startswith(f"{NAME}-5: ")


def test_report_lists_the_steps_of_earlier_runs(cluster: Operator, tmp_path) -> None:
    done = cluster.provision("diagnose", NAME, "--runs=100", f"--output={tmp_path / 'report.html'}")

    assert done.code == 0, done.err
    assert "Create machines" in (tmp_path / "report.html").read_text()
    assert f"<td>{NAME}-1</td><td>Install files</td>" in (tmp_path / "report.html").read_text()
