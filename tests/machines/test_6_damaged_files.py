"""Truncate every installed file on a master and a worker (on all hosts in long runs); the next run repairs them."""

import inspect
import json

import pytest

from tests.long_runs import LONG
from tests.machines.conftest import NAME, Operator, long_run, machine_address, on_host

HOSTS = (1, 2, 3, 4, 5) if LONG else (1, 5)


def files_on_host(cut: int | None) -> None:
    """On a host, print the files' contents by path, then truncate each to 0 bytes, 1 byte, half, or all but 1 byte."""
    import hashlib
    import json
    import os
    import pathlib

    records = pathlib.Path("/var/lib/hanse/files").glob("*.json")
    paths = {pathlib.Path(path) for record in records for path in json.loads(record.read_text())["paths"]}
    files = [path for path in sorted(paths) if path.is_file() and not path.is_symlink() and path.stat().st_size]
    print(json.dumps({str(path): hashlib.sha256(path.read_bytes()).hexdigest() for path in files}))
    for number, path in enumerate(files):
        size = path.stat().st_size
        if cut is not None:
            os.truncate(path, (0, 1, size // 2, size - 1)[(number + cut) % 4])


def look(cluster: Operator, address: str, cut: int | None = None) -> dict[str, str]:
    script = f"python3 - <<'END'\n{inspect.getsource(files_on_host)}\nfiles_on_host({cut})\nEND\n"
    files: dict[str, str] = json.loads(on_host(cluster, 0, script, address=address))
    return files


@pytest.mark.parametrize("cut", [0, *(pytest.param(cut, marks=long_run) for cut in (1, 2, 3))])
def test_truncated_files_are_repaired_by_the_next_run(cluster: Operator, cut: int) -> None:
    addresses = [machine_address(cluster, number) for number in HOSTS]
    before = {address: look(cluster, address, cut) for address in addresses}
    assert all(len(files) > 15 for files in before.values())

    done = cluster.provision("cluster", NAME)

    assert done.code == 0, done.err + done.out
    for address in addresses:
        now = look(cluster, address)
        others = {path for path in now.keys() | before[address].keys() if now.get(path) != before[address].get(path)}
        assert all(path.startswith("/etc/kubernetes/pki/") for path in others), others  # these are reissued
    status = cluster.provision("status", NAME, "--hosts")
    assert status.code == 0, status.out + status.err
    assert "Nothing to do" in cluster.provision("cluster", NAME).out
