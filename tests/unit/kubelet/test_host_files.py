"""Files that the kubelet writes and reads on its host."""

import asyncio
import zlib
from pathlib import Path

import pytest

from cluster.kubelet.containers.logs import LogOptions, parse_line, read_log
from cluster.kubelet.network.name_resolution import hosts_file, parse_resolv_conf, pod_dns
from cluster.kubelet.resources.cgroups import cgroup_parent, weight_of_shares
from cluster.kubelet.server.spdy import DICTIONARY
from cluster.kubelet.volumes.atomic_writer import FileContent, write_files
from cluster.machinery.objects import Object

POD: Object = {"metadata": {"name": "p", "namespace": "ns", "uid": "u"}, "spec": {"containers": []}}


def test_files_are_swapped_atomically(tmp_path: Path) -> None:
    assert write_files(tmp_path, {"a": FileContent(b"1", 0o644), "d/b": FileContent(b"2", 0o600)})
    first = (tmp_path / "..data").readlink()
    assert not write_files(tmp_path, {"a": FileContent(b"1", 0o644), "d/b": FileContent(b"2", 0o600)})
    assert write_files(tmp_path, {"a": FileContent(b"3", 0o644)})
    assert (tmp_path / "a").read_bytes() == b"3"
    assert not (tmp_path / "d").exists()
    assert not (tmp_path / first).exists()


def test_a_file_cannot_leave_its_volume(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="is outside its volume"):
        write_files(tmp_path, {"../x": FileContent(b"", 0o644)})


def test_log_lines_are_parsed_and_malformed_ones_skipped() -> None:
    line = parse_line(b"2026-01-01T00:00:00.1Z stderr P half")
    assert line is not None
    assert (line.stream, line.text) == ("stderr", b"half")
    assert parse_line(b"rubbish") is None


@pytest.mark.parametrize(
    ("lines", "text"),
    [(0, b""), (1, b"three\n"), (2, b"two\nthree\n"), (9, b"one\ntwo\nthree\n")],
)
async def test_the_tail_of_a_log(tmp_path: Path, lines: int, text: bytes) -> None:
    path = tmp_path / "0.log"
    entries = ("one", "two", "three")
    await asyncio.to_thread(path.write_text, "".join(f"2026-01-01T00:00:00.1Z stdout F {w}\n" for w in entries))
    blocks = [block async for block in read_log(path, LogOptions(tail_lines=lines), lambda: False)]
    assert b"".join(blocks) == text


async def test_growing_log_returns_no_more_lines_than_requested(tmp_path: Path) -> None:
    path, line = tmp_path / "0.log", f"2026-01-01T00:00:00.1Z stdout F {'x' * 100}\n"
    await asyncio.to_thread(path.write_text, 3000 * line)
    content = b""
    async for block in read_log(path, LogOptions(tail_lines=2000), lambda: True):
        content += block
        with path.open("a") as file:
            file.write(line)
    assert content.count(b"\n") == 2000


def test_cgroup_paths_match_upstream() -> None:
    assert cgroup_parent(POD, "", "cgroupfs") == "/kubepods/besteffort/podu"
    assert cgroup_parent(POD, "", "systemd") == "kubepods-besteffort-podu.slice"
    assert (weight_of_shares(2), weight_of_shares(1024), weight_of_shares(262144)) == (1, 39, 10000)


def test_cluster_first_uses_cluster_dns() -> None:
    node = parse_resolv_conf("nameserver 192.0.2.1\nsearch example.com.\noptions rotate\n")
    dns = pod_dns(POD, node, ["10.96.0.10"], "cluster.local")
    assert dns.servers == ("10.96.0.10",)
    assert dns.searches == ("ns.svc.cluster.local", "svc.cluster.local", "cluster.local", "example.com")
    assert dns.options == ("ndots:5",)
    assert pod_dns({**POD, "spec": {"dnsPolicy": "Default"}}, node, ["10.96.0.10"], "x").servers == ("192.0.2.1",)


def test_the_hosts_file_names_the_pod() -> None:
    assert "10.0.0.9\tp\n" in hosts_file(POD, ["10.0.0.9"], "cluster.local")


def test_spdy_dictionary_matches_protocol() -> None:
    assert (len(DICTIONARY), zlib.adler32(DICTIONARY)) == (1423, 0xE3C6A7C2)


async def test_a_log_that_is_being_rotated_is_waited_for(tmp_path: Path) -> None:
    path = tmp_path / "0.log"

    async def appear() -> None:
        await asyncio.sleep(0.1)
        # Create the file atomically, because a reader between open and write would find it empty.
        fresh = tmp_path / "fresh"
        await asyncio.to_thread(fresh.write_text, "2026-01-01T00:00:00.1Z stdout F here\n")
        await asyncio.to_thread(fresh.rename, path)

    task = asyncio.create_task(appear())
    assert [block async for block in read_log(path, LogOptions(), lambda: False)] == [b"here\n"]
    await task


def test_all_option_lines_of_the_node_count_and_the_root_is_no_search_domain() -> None:
    node = parse_resolv_conf("search .\noptions ndots:1 edns0\noptions ndots:2\n")
    assert (node.searches, node.options) == ((), ("ndots:2", "edns0"))


def test_pod_without_cluster_dns_gets_a_warning_and_the_resolver_of_the_node() -> None:
    reasons: list[str] = []
    node = parse_resolv_conf("nameserver 127.0.0.53\n")
    assert pod_dns(POD, node, [], "cluster.local", lambda reason, _: reasons.append(reason)) == node
    assert reasons == ["MissingClusterDNS"]


async def test_long_line_has_one_timestamp_of_fixed_width(tmp_path: Path) -> None:
    path = tmp_path / "0.log"
    entries = ["2026-01-01T00:00:00.1Z stdout P a", "2026-01-01T00:00:01Z stdout F b", "never stdout F c"]
    await asyncio.to_thread(path.write_text, "\n".join([*entries, "2026-01-01T02:00:02+02:00 stderr F d", ""]))
    blocks = [block async for block in read_log(path, LogOptions(timestamps=True), lambda: False)]
    assert b"".join(blocks) == b"2026-01-01T00:00:00.100000000Z ab\n2026-01-01T02:00:02.000000000+02:00 d\n"
