"""The receiver of instant copies, with random streams. tests/soak/test_copy_streams.py runs more, on Btrfs."""

import resource
import socket
import subprocess
import sys

import pytest

from cluster.kubelet.volumes.btrfs import receiver
from cluster.kubelet.volumes.disk_usage import bytes_below
from tests.copies.streams import random_stream, scattered, stream_of
from tests.seeds import seeds

MIB = 2**20


def bound():
    resource.setrlimit(resource.RLIMIT_AS, (128 * MIB, 128 * MIB))
    resource.setrlimit(resource.RLIMIT_CPU, (20, 20))


def receive(directory, stream, limit):
    """Return the error. Whenever the receiver asks, it must have written no more than it says."""
    (target := directory / "target").mkdir()
    (directory / "stream").write_bytes(stream)
    ours, theirs = socket.socketpair()
    command = [sys.executable, "-ISB", receiver.__file__, target]
    with (directory / "stream").open("rb") as stdin, theirs:
        process = subprocess.Popen(command, stdin=stdin, stdout=theirs, stderr=subprocess.PIPE, preexec_fn=bound)
    with process:
        with ours:
            while (request := ours.recv(receiver.REQUEST_BYTES)) and (spent := int(request.split()[0])) <= limit:
                assert bytes_below(target) <= spent + MIB  # other file systems give each directory a block
                ours.sendall(b"y")
        error = process.stderr.read().decode()
    assert process.returncode in ((1, receiver.INCOMPLETE) if error else (0,))
    assert bytes_below(target) <= limit + receiver.CREDIT + MIB
    return error


@pytest.mark.parametrize("seed", seeds(25))
def test_random_stream_is_applied_or_rejected(tmp_path, seed):
    (outside := tmp_path / "outside").write_text("kept")
    before = outside.stat()
    error = receive(tmp_path, random_stream(seed, outside), 4 * MIB)
    assert not error or error.startswith(("cannot apply the stream: ", "the stream is invalid: "))
    assert outside.stat() == before
    assert sorted(path.name for path in tmp_path.iterdir()) == ["outside", "stream", "target"]


def test_small_writes_count_as_blocks(tmp_path):
    assert "no more space" in receive(tmp_path, stream_of(scattered(5000)), 4 * MIB)
