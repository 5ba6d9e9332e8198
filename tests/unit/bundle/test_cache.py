"""Concurrent commands with different releases share one cache."""

import contextlib
import os
import subprocess
import sys

import pytest

from provisioner.bundle.architectures import Architecture
from provisioner.bundle.layers import Layers

COMMAND = """
import sys
from pathlib import Path
from provisioner.bundle import build
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.archive import join_segments, write_segment
from provisioner.bundle.model import Bundle

cache, digest, amd64 = Path(sys.argv[1]), sys.argv[2], Architecture.AMD64

def add_small_archive(_, index, *__):
    bundle, runtime = Bundle(digest, index.parent, {amd64: "checksum"}), cache / digest / "runtime"
    index.parent.mkdir(exist_ok=True)
    runtime.mkdir(parents=True)
    (runtime / "python").write_text(digest)
    write_segment(runtime.parent, cache / "segment")
    join_segments([cache / "segment"], bundle.archive(amd64))
    return bundle

build._sources_hash, build._add_archive = lambda: digest, add_small_archive
build.ensure_runtime_archive(cache, amd64, [build.ensure_bundle(cache, print, [amd64])], print)
print("ready", flush=True)
sys.stdin.read()
"""


@contextlib.contextmanager
def running_command(cache, digest):
    argv = [sys.executable, "-c", COMMAND, str(cache), digest]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout.readline() == "ready\n"
        yield


def archives(cache):
    return {path.name for path in cache.rglob("*.tar.*")}


@pytest.mark.parametrize("already_built", [False, True])
def test_a_build_deletes_only_releases_that_no_command_uses(tmp_path, already_built):
    if already_built:
        with running_command(tmp_path, "a"):
            assert archives(tmp_path) == {"a.tar.zst", "a.tar.gz"}

    with running_command(tmp_path, "a"), running_command(tmp_path, "b"):
        assert archives(tmp_path) == {"a.tar.zst", "a.tar.gz", "b.tar.zst", "b.tar.gz"}

    with running_command(tmp_path, "c"):
        assert archives(tmp_path) == {"c.tar.zst", "c.tar.gz"}
        assert len(list(tmp_path.glob("bundles/*.json"))) == 1


def test_an_interrupted_build_ends_with_the_interrupt_while_a_child_process_still_writes(tmp_path, monkeypatch):
    layers, remove_directory = Layers(tmp_path, Architecture.AMD64, print), os.rmdir

    def interrupted(tree):
        def after_another_write(*arguments, **options):
            (tree / "late.pyc").touch()
            remove_directory(*arguments, **options)

        monkeypatch.setattr(os, "rmdir", after_another_write)
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        layers.layer("services", 1, interrupted, "Building", packed=False)
    monkeypatch.undo()

    built = layers.layer("services", 1, lambda _: None, "Building", packed=False)
    assert list((tmp_path / "layers").iterdir()) == [built.path]
