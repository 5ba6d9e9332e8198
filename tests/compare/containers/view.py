"""
Read what a running container sees, from the node through /proc. Blocking.

Whatever depends on the machine, such as its memory, file systems and cgroup version, is replaced or left out.
"""

import json
import os
import re
import socket
import stat
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from cluster.kubelet.resources.cgroups import CgroupTree, weight_of_shares
from cluster.machinery.objects import Object

TIMESTAMP_DIRECTORY = re.compile(r"\.\.\d{4}(_\d\d){5}\.\w+")
_ALWAYS_READ = ("/etc/hosts", "/etc/hostname", "/dev/termination-log")
_STANDARD_MOUNTS = ("/", "/etc/resolv.conf", "/dev/shm", "/sys", "/proc/sys", *_ALWAYS_READ)
_NAMESPACES = ("net", "pid", "ipc", "uts", "user")
_MASKED_BY_CPU = "/sys/devices/system/cpu/"


@dataclass(frozen=True)
class Task:
    """A container in containerd's state directory."""

    directory: Path

    @property
    def process(self) -> Path:
        return Path("/proc", (self.directory / "init.pid").read_text())

    @property
    def specification(self) -> Object:
        return json.loads((self.directory / "config.json").read_text())

    @property
    def sandbox(self) -> "Task":
        return Task(self.directory.with_name(self.specification["annotations"]["io.kubernetes.cri.sandbox-id"]))


def container_view(task: Task, container: Object, machine_values: Mapping[str, str]) -> Object:
    """`machine_values` has placeholders for the amounts that stand for the whole node."""
    process, specification = task.process, task.specification
    paths = [os.path.normpath("/" + mount["mountPath"].lstrip("/")) for mount in container.get("volumeMounts", ())]
    paths.append(container["terminationMessagePath"])
    variables = (entry.partition("=") for entry in _strings(process / "environ"))
    return {
        "command": _strings(process / "cmdline"),
        "directory": str((process / "cwd").readlink()),
        "environment": {name: _without_host(machine_values.get(value, value)) for name, _, value in variables},
        "input": re.sub(r"[:/]?\[?\d+\]?$", "", str((process / "fd/0").readlink())),
        "security": _security(process, specification),
        "sandbox": _identity(_status(task.sandbox.process)),
        "namespaces": {kind: _owner_of_namespace(kind, task) for kind in _NAMESPACES},
        "mounts": dict(_mounts(process, {*paths, *_STANDARD_MOUNTS}, machine_values)),
        "files": {name: text for path in (*paths, *_ALWAYS_READ) for name, text in _files(process / "root", path)},
        "resolver": _resolver(process / "root/etc/resolv.conf"),
        "resources": _resources(specification),
        "pod resources": _pod_resources(Path(specification["linux"]["cgroupsPath"]).parent),
        "sandbox resources": {
            name: value for name, value in task.sandbox.specification["annotations"].items() if "sandbox-cpu" in name
        },
    }


def _strings(file: Path) -> list[str]:
    return file.read_bytes().decode(errors="backslashreplace").split("\0")[:-1]


def _without_host(text: str) -> str:
    if text.strip() == socket.gethostname():
        return "$NODE_HOSTNAME"
    return text.replace(Path("/etc/hosts").read_text(), "$NODE_HOSTS\n") if "(host network)" in text else text


def _status(process: Path) -> dict[str, list[str]]:
    lines = (line.partition(":") for line in (process / "status").read_text().splitlines())
    return {name: values.split() for name, _, values in lines}


def _identity(status: Mapping[str, list[str]]) -> Object:
    return {
        "user": _in_range(int(status["Uid"][0])),
        "group": _in_range(int(status["Gid"][0])),
        "groups": sorted({_in_range(int(group)) for group in status["Groups"]}),
    }


def _in_range(host_id: int) -> str:
    """Return an ID without the start of its user namespace's range, which depends on the other Pods."""
    return str(host_id) if host_id < 65536 else f"mapped {host_id % 65536}"


def _security(process: Path, specification: Object) -> Object:
    status, linux = _status(process), specification["linux"]
    all_capabilities = _status(Path("/proc/self"))["CapBnd"]
    return {
        **_identity(status),
        **{name: "all" if status[name] == all_capabilities else status[name][0] for name in ("CapEff", "CapBnd")},
        "no new privileges": specification["process"].get("noNewPrivileges", False),
        "seccomp": (linux.get("seccomp") or {}).get("defaultAction"),
        "masked": " ".join(sorted(p for p in linux.get("maskedPaths") or () if not p.startswith(_MASKED_BY_CPU))),
        "read-only": " ".join(sorted(linux.get("readonlyPaths") or ())),
    }


def _owner_of_namespace(kind: str, task: Task) -> str:
    own = (task.process / "ns" / kind).readlink()
    if own == Path("/proc/self/ns", kind).readlink():
        return "node"
    if own == (task.sandbox.process / "ns" / kind).readlink():
        return "pod"
    return "container" if kind != "pid" or _status(task.process)["NSpid"][-1] == "1" else "other container"


def _mounts(process: Path, paths: set[str], machine_values: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    volumes = tuple(f"{path}/" for path in paths - set(_STANDARD_MOUNTS))
    for line in os.fsdecode((process / "mountinfo").read_bytes()).rstrip("\n").split("\n"):
        before, _, after = line.partition(" - ")
        _, _, _, _, point, options, *propagation = before.split(" ")
        kind, _, super_options = after.split(" ")
        if point not in paths and not point.startswith(volumes):
            continue
        words = [option for option in options.split(",") if option in ("ro", "rw")]
        if kind == "tmpfs":
            words += ["tmpfs", *(option for option in options.split(",") if option in ("nosuid", "nodev", "noexec"))]
            if size := re.search(r"size=(\d+)k", super_options):
                words.append(machine_values.get(str(int(size[1]) * 1024), size[0]))
        yield point, " ".join([*words, *(tag.partition(":")[0] for tag in propagation)])


def _files(root: Path, path: str) -> Iterator[tuple[str, str]]:
    """Yield the mode, owner and content of everything at or below a path."""
    file = root / path.lstrip("/")
    if not os.path.lexists(file):
        return
    details = file.lstat()
    text = f"{stat.filemode(details.st_mode)} {_in_range(details.st_uid)}:{_in_range(details.st_gid)}"
    if stat.S_ISLNK(details.st_mode):
        text += f" {file.readlink()}"
    elif stat.S_ISREG(details.st_mode):
        content = file.read_bytes().decode(errors="backslashreplace")
        content = re.sub(r'kubernetes\.io/config\.seen="[^"]*"', 'kubernetes.io/config.seen="$TIME"', content)
        text += " $TOKEN" if content.startswith("eyJ") else f" {_without_host(content)}"
    yield TIMESTAMP_DIRECTORY.sub("..$TIME", path), TIMESTAMP_DIRECTORY.sub("..$TIME", text)
    if stat.S_ISDIR(details.st_mode):
        names = sorted(entry.name for entry in file.iterdir())
        if sum(bool(TIMESTAMP_DIRECTORY.fullmatch(name)) for name in names) > 1:
            raise FileExistsError(f"{path} is being updated")
        for name in names:
            yield from _files(root, f"{path}/{name}")


def _resolver(file: Path) -> list[str]:
    """Return the lines of resolv.conf. Upstream writes the options in random order."""
    lines = (line.split() for line in file.read_text().splitlines() if line)
    return [" ".join([kind, *(sorted(words) if kind == "options" else words)]) for kind, *words in lines]


def _resources(specification: Object) -> Object:
    resources, score = specification["linux"]["resources"], specification["process"]["oomScoreAdj"]
    # The score of a Burstable Pod depends on the node's memory, and containerd sets none below its own.
    lowest = max(-997, int(Path("/proc/self/oom_score_adj").read_text()))
    return {
        "cgroup": str(Path(specification["linux"]["cgroupsPath"]).parent),
        "cpu": resources.get("cpu"),
        "memory": (resources.get("memory") or {}).get("limit"),
        "OOM score": "lowest" if score <= lowest else "highest" if score == 1000 else "between",
    }


def _pod_resources(cgroup: Path) -> Object:
    """Return the limits of the Pod's cgroup in the terms of cgroup v2."""
    tree = CgroupTree()

    def read(controller: str, name: str) -> str:
        return (tree.mount / controller / cgroup.relative_to("/") / name).read_text().split()[0]

    if tree.version == 2:
        return {"weight": int(read("", "cpu.weight")), "quota": read("", "cpu.max"), "memory": read("", "memory.max")}
    quota, memory = read("cpu", "cpu.cfs_quota_us"), read("memory", "memory.limit_in_bytes")
    return {
        "weight": weight_of_shares(int(read("cpu", "cpu.shares"))),
        "quota": "max" if quota == "-1" else quota,
        "memory": "max" if int(memory) > 1 << 62 else memory,
    }
