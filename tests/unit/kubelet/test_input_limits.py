"""The kubelet's parsers and builders do bounded work on whatever a Pod contains."""

import contextlib
import os
from pathlib import Path

import pytest
from hypothesis import given, strategies as st

from cluster.api.image_references import name_error
from cluster.kubelet.containers import env_files
from cluster.kubelet.containers.environment import (
    MissingReference,
    PodFacts,
    container_environment,
    expand,
    expand_all,
)
from cluster.kubelet.containers.logs import parse_line
from cluster.kubelet.size_budget import MEBIBYTE, TooLarge
from cluster.kubelet.volumes.mounts import parse_mounts
from cluster.kubelet.volumes.projections import FileSources, volume_files
from cluster.machinery.objects import Object
from tests.cpu_time import grows_linearly

FACTS = PodFacts((), (), "n", {})
POD: Object = {"metadata": {"name": "p", "namespace": "ns"}, "spec": {}}
LARGE: Object = {"data": {"k": "x" * MEBIBYTE}}
NAMES = st.text("ABC_", min_size=1, max_size=3)


def parse_or_reject(text: str) -> None:
    with contextlib.suppress(ValueError):
        env_files.parse(text)


@pytest.mark.parametrize("parser", [parse_or_reject, name_error, lambda text: expand(text, {"a": "b"})])
@pytest.mark.parametrize("unit", [" ", "\t#", ":", "a-", "a.", "a/", "$(", "$(a)", "A='", "A= \n", "A=''\n"])
def test_parsers_are_linear(parser, unit: str) -> None:
    assert grows_linearly(lambda size: lambda: parser(unit * size + "é"), 2000)


@given(st.dictionaries(NAMES, st.text("a =#\n\t$")), st.sampled_from(["", " \t"]), st.sampled_from(["", " # note"]))
def test_env_file_round_trip(variables: dict[str, str], indent: str, comment: str) -> None:
    text = "".join(f"{indent}{comment}\n{indent}{name}='{value}'{comment}\n" for name, value in variables.items())
    assert env_files.parse(text) == variables


@given(st.text("$()AB"), st.dictionaries(NAMES, st.text("$()AB")))
def test_escaped_text_is_not_expanded(text: str, variables: dict[str, str]) -> None:
    assert expand(text.replace("$", "$$"), variables) == text


@given(st.from_regex(r"([a-z]{1,9}\.[a-z]{2}(:50)?/)?[a-z0-9]{1,9}([._/-][a-z]{1,9}){0,3}(:v[0-9])?", fullmatch=True))
def test_image_names(name: str) -> None:
    assert name_error(name) == ""
    assert name_error(f"{name}\n") != ""


@given(st.binary().map(lambda raw: raw.replace(b"\n", b"")))
def test_log_line_keeps_its_text(text: bytes) -> None:
    line = parse_line(b"2026-01-01T00:00:00Z stdout F " + text + b"\n")
    assert line is not None
    assert line.text == text + b"\n"


@given(st.binary(max_size=20) | st.sampled_from([b"\xff", b"a\x0bb", b"a\rb - c", b"\xc2\x85", b"\\101"]))
def test_mount_table_with_any_bytes_in_a_path(name: bytes) -> None:
    escaped = b"".join(b"\\%03o" % byte if byte in b" \t\n\\" else bytes([byte]) for byte in name)
    table = b"36 35 98:0 /v/%s /pods/%s rw shared:1 - ext4 /dev/root rw,prjquota\n" % (escaped, escaped)
    decoded = os.fsdecode(name)
    assert list(parse_mounts(table)) == [("98:0", f"/v/{decoded}", f"/pods/{decoded}", "ext4", ("rw", "prjquota"))]


@pytest.mark.parametrize(
    "container",
    [
        {"env": [{"name": "A", "value": "x"}, *[{"name": "A", "value": "$(A)$(A)"}] * 28]},
        {"env": [{"name": f"A{n}", "valueFrom": {"configMapKeyRef": {"name": "c", "key": "k"}}} for n in range(7)]},
        {"envFrom": [{"prefix": f"P{n}", "configMapRef": {"name": "c"}} for n in range(7)]},
    ],
)
def test_oversized_environment_is_rejected(container: Object) -> None:
    with pytest.raises(TooLarge, match="environment exceeds the limit of 6 MiB"):
        container_environment(POD, container, FACTS, services={}, config_maps=lambda _: LARGE, secrets=lambda _: None)


def test_oversized_command_is_rejected() -> None:
    assert expand_all(["$(k)"] * 6, LARGE["data"]) == [LARGE["data"]["k"]] * 6
    with pytest.raises(TooLarge):
        expand_all(["$(k)"] * 7, LARGE["data"])


def test_projected_files_share_one_limit_per_pod() -> None:
    sources = FileSources(lambda _: LARGE, lambda _: None, lambda _: "", FACTS)
    volume = {"configMap": {"name": "c", "items": [{"key": "k", "path": str(n)} for n in range(70)]}}
    assert len(volume_files(POD, volume, sources)) == 70
    with pytest.raises(TooLarge, match="128 MiB"):
        volume_files(POD, volume, sources)


def test_env_files_are_read_once_and_limited_in_total(tmp_path: Path) -> None:
    def read(*paths: str) -> object:
        env = [{"valueFrom": {"fileKeyRef": {"volumeName": "v", "path": path}}} for path in paths]
        return env_files.read_files({"env": env}, {"v": tmp_path})

    for name in "abcdefg":
        (tmp_path / name).write_text("A='1'\n".ljust(MEBIBYTE, "#"))
    os.mkfifo(tmp_path / "fifo")
    assert read(*"a" * 50) == {("v", "a"): {"A": "1"}}
    with pytest.raises(MissingReference, match="6 MiB"):
        read(*"abcdefg")
    with pytest.raises(MissingReference):
        read("fifo")
