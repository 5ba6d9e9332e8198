"""
Runs on a host and prints what it is like, as JSON. Sent by facts.host_facts; writes nothing; standard library alone.
"""

import glob
import hashlib
import json
import os
import platform
import shutil
import ssl
import subprocess
import sys
import time
from typing import Any

PROGRAMS = ("systemctl", "tar", "zstd", "useradd", "mount", "ip")


def os_release() -> "dict[str, str]":
    found = {}
    with open("/etc/os-release") as file:
        for line in file:
            key, _, value = line.strip().partition("=")
            found[key] = value.strip('"')
    return found


def memory() -> "tuple[int, bool]":
    values = {}
    with open("/proc/meminfo") as file:
        for line in file:
            key, _, rest = line.partition(":")
            values[key] = int(rest.split()[0]) * 1024
    return values["MemTotal"], values.get("SwapTotal", 0) > 0


def free_space() -> "dict[str, int]":
    found = {}
    for folder in ("/opt/hanse/releases", "/var/lib", "/var/lib/containerd", "/var/lib/etcd"):
        path = folder
        while not os.path.isdir(path):
            path = os.path.dirname(path)
        status = os.statvfs(path)
        found[folder] = status.f_bavail * status.f_frsize
    return found


def unit_of(process: str) -> str:
    """Name of the systemd service that a process belongs to; empty when it is in none."""
    with open(os.path.join("/proc", process, "cgroup")) as file:
        for line in file:
            for part in reversed(line.strip().split("/")):
                if part.endswith(".service"):
                    return part[: -len(".service")]
    return ""


def listening() -> "dict[int, list[str]]":
    """Port -> program and systemd service, for every TCP socket that listens."""
    inodes = {}
    for table in ("/proc/net/tcp", "/proc/net/tcp6"):
        if os.path.exists(table):
            with open(table) as file:
                for line in list(file)[1:]:
                    columns = line.split()
                    if columns[3] == "0A":
                        inodes[columns[9]] = int(columns[1].rpartition(":")[2], 16)
    ports = {port: ["unknown", ""] for port in inodes.values()}
    for link in glob.glob("/proc/[0-9]*/fd/*"):
        try:
            target = os.readlink(link)
            if target.startswith("socket:[") and target[8:-1] in inodes:
                process = link.split("/")[2]
                with open(os.path.join("/proc", process, "comm")) as file:
                    ports[inodes[target[8:-1]]] = [file.read().strip(), unit_of(process)]
        except OSError:
            continue  # ended meanwhile
    return ports


def interfaces() -> "tuple[dict[str, str], dict[str, int]]":
    """Address -> interface, interface -> bytes of its largest packet."""
    if shutil.which("ip") is None:
        return {}, {}
    done = subprocess.run(["ip", "-json", "address"], capture_output=True, check=True)
    links = json.loads(done.stdout)
    held = {entry["local"]: link["ifname"] for link in links for entry in link.get("addr_info", [])}
    return held, {link["ifname"]: link.get("mtu", 0) for link in links}


def laid_down() -> str:
    """
    Hash of path, mode, owner and content of every file in the roles' records.

    What the host renews by itself counts as what was sent there.
    """
    digest = hashlib.sha256()
    records = sorted(glob.glob("/var/lib/hanse/files/*.json"))
    for record in records:
        with open(record) as file:
            told = json.load(file)
        sent = told.get("renewed", {})
        for path in sorted(told.get("paths", ())):
            digest.update(path.encode())
            try:
                status = os.lstat(path)
                digest.update(f"{status.st_mode:o} {status.st_uid} {status.st_gid}".encode())
                if os.path.islink(path):
                    digest.update(os.readlink(path).encode())
                elif path in sent:
                    digest.update(sent[path].encode())
                elif os.path.isfile(path):
                    with open(path, "rb") as content:
                        digest.update(content.read())
            except FileNotFoundError:
                digest.update(b"absent")
    return digest.hexdigest() if records else ""


def records_format() -> int:
    """Of the roles' records; whoever asked may be too old for them."""
    found = [1]
    for record in glob.glob("/var/lib/hanse/files/*.json"):
        with open(record) as told:
            found.append(json.load(told).get("format", 1))
    return max(found)


def certificates() -> "dict[str, str]":
    """Path -> PEM of each certificate that was sent here with its key; empty when the two do not fit any more."""
    found = {}
    for record in glob.glob("/var/lib/hanse/files/*.json"):
        with open(record) as told:
            sent = set(json.load(told).get("paths", ()))
        for path in sent:
            stem, suffix = os.path.splitext(path)
            if suffix != ".crt" or f"{stem}.key" not in sent or not os.path.exists(path):
                continue
            try:
                ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(path, f"{stem}.key")
                with open(path) as file:
                    found[path] = file.read()
            except (OSError, ValueError):  # ssl.SSLError is an OSError
                found[path] = ""
    return found


def said_by(release: str, name: str) -> "dict[str, str]":
    """One of the files in which an unpacked release says what it is; empty when it does not."""
    try:
        with open(os.path.join(release, name)) as file:
            return dict(json.load(file))
    except (OSError, ValueError):
        return {}


def etcd_release() -> str:
    """The release that the unit of etcd names; empty without one, or when it follows the current one."""
    try:
        with open("/etc/systemd/system/etcd.service") as file:
            _, found, rest = file.read().partition("ExecStart=/opt/hanse/releases/")
    except OSError:
        return ""
    return rest.partition("/")[0] if found else ""


def inputs_in(lines: "list[str]") -> str:
    for line in lines:
        _, found, value = line.partition("HANSE_INPUTS=")
        if found:
            return value.strip()
    return ""


def moment(microseconds: str) -> str:
    """RFC 3339 in UTC, of one on the monotonic clock; empty for none."""
    if microseconds in ("", "0"):
        return ""
    at = time.time() - time.monotonic() + int(microseconds) / 1e6
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(at))


def units(names: "list[str]") -> "dict[str, dict[str, str]]":
    moments = "ActiveEnterTimestampMonotonic,ActiveExitTimestampMonotonic"
    properties = f"Id,ActiveState,StatusText,{moments},MainPID,FragmentPath"
    argv = ["systemctl", "show", f"--property={properties}", *(f"{name}.service" for name in names)]
    done = subprocess.run(argv, capture_output=True, text=True, check=True)
    found = {}
    for block in done.stdout.strip().split("\n\n"):
        told = dict(line.partition("=")[::2] for line in block.splitlines())
        running = wanted = ""
        if os.path.exists(told.get("FragmentPath", "")):
            with open(told["FragmentPath"]) as file:
                wanted = inputs_in(file.read().splitlines())
        if told.get("MainPID", "0") != "0":
            try:
                with open(f"/proc/{told['MainPID']}/environ") as file:
                    running = inputs_in(file.read().split("\0"))
            except OSError:
                running = ""  # it ended just now
        found[told["Id"].rpartition(".")[0]] = {
            "active": told["ActiveState"],
            "started": told["ActiveEnterTimestampMonotonic"],
            "ended": moment(told.get("ActiveExitTimestampMonotonic", "0")) if told["ActiveState"] != "active" else "",
            "status": told.get("StatusText", ""),
            "running_inputs": running,
            "wanted_inputs": wanted,
        }
    return found


def main() -> None:
    question = json.loads(sys.argv[1])
    total, swap = memory()
    held, mtu = interfaces()
    releases = "/opt/hanse/releases"
    current = "/opt/hanse/current"
    unpacked = [n for n in os.listdir(releases) if "." not in n] if os.path.isdir(releases) else []
    has_systemd = os.path.isdir("/run/systemd/system")
    answer: dict[str, Any] = {
        "os": os_release(),
        "architecture": platform.machine(),
        "python": sys.version_info[:2],
        "glibc": [int(part) for part in (platform.libc_ver()[1] or "0.0").split(".")[:2]],
        "cgroup_version": 2 if os.path.exists("/sys/fs/cgroup/cgroup.controllers") else 1,
        "systemd": has_systemd,
        "memory": total,
        "swap": swap,
        "free": free_space(),
        "time": time.time(),
        "listening": listening(),
        "addresses": held,
        "mtu": mtu,
        "missing_programs": [name for name in PROGRAMS if shutil.which(name) is None],
        "release": os.path.basename(os.readlink(current)) if os.path.islink(current) else "",
        "etcd_release": etcd_release(),
        "releases": {
            name: [said_by(os.path.join(releases, name), file) for file in ("release.json", "packages.json")]
            for name in unpacked
        },
        "records_format": records_format(),
        "laid_down": laid_down(),
        "certificates": certificates(),
        "units": units(question["units"]) if has_systemd else {},
    }
    print(json.dumps(answer))  # noqa: T201 - its output is the answer


if __name__ == "__main__":
    main()
