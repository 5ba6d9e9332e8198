"""The operator's settings for a host. File names are as written in the inventory."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated, Any

from inventory import meanings
from inventory.field import Change, Field, setting
from inventory.patterns import FILE_NAME, HOST_PATH, LABEL_PATTERN
from inventory.service_options.flags import NODE_FLAGS, extra_args_setting
from inventory.service_options.kubelet import KUBELET
from inventory.settings_model import Flags

_DATA_DIRECTORIES = {
    name: Field(kind="string", description=f"Empty directory to mount at /var/lib/{name}.", **HOST_PATH)
    for name in ("containerd", "kubelet", "etcd")
}


@dataclass(frozen=True, kw_only=True, slots=True)
class Runtime:
    type: Annotated[
        str,
        setting(
            "containerd's runtime type, for a runtime with its own shim.",
            pattern=r"[a-z0-9-]+(\.[a-z0-9-]+)+",
            pattern_help="a name such as io.containerd.runsc.v1",
        ),
    ] = "io.containerd.runc.v2"
    binary: Annotated[str, setting("A runc-compatible program on the host, such as /usr/bin/crun.", **HOST_PATH)] = ""


@dataclass(frozen=True, kw_only=True, slots=True)
class ExtraFile:
    path: Annotated[str, setting("The file's path on the host.", **HOST_PATH)]
    source: Annotated[str, setting("File on the operator's machine. Use this for secrets.", **FILE_NAME)] = ""
    content: Annotated[str | None, setting("The content, instead of `source`.", kind="text", hidden="value")] = None
    mode: Annotated[str, setting("The file mode.", pattern=r"0[0-7]{3}", pattern_help='an octal mode like "0600"')] = (
        "0644"
    )
    owner: Annotated[str, setting("The file's owner.", pattern=r"[a-z_][-a-z0-9_]*", pattern_help="a user name")] = (
        "root"
    )


@dataclass(frozen=True, kw_only=True, slots=True)
class NodeSettings:
    """The settings that can differ between hosts."""

    kubelet: Annotated[
        Mapping[str, Any], setting("Fields of the KubeletConfiguration.", kind="section", section=KUBELET)
    ] = field(default_factory=dict)
    extra_args: Annotated[Flags, extra_args_setting(NODE_FLAGS)] = field(default_factory=dict)
    data_directories: Annotated[
        Mapping[str, str],
        setting(
            "Where services store data. Fixed once a host is installed.",
            kind="section",
            section=_DATA_DIRECTORIES,
            change=Change.FIXED,
        ),
    ] = field(default_factory=dict)
    runtimes: Annotated[
        Mapping[str, Runtime],
        setting(
            "Additional container runtimes by name. Each gets a RuntimeClass with that name.",
            pattern=LABEL_PATTERN,
            pattern_help="a DNS label",
        ),
    ] = field(default_factory=dict)
    sysctls: Annotated[
        Mapping[str, str],
        setting(
            "Kernel parameters of the host.",
            pattern=r"[a-z0-9_]+(\.[-A-Za-z0-9_]+)+",
            pattern_help="a name such as vm.max_map_count",
            meaning=meanings.words,
        ),
    ] = field(default_factory=dict)
    files: Annotated[tuple[ExtraFile, ...], setting("Additional files on the host.", is_set=True)] = ()
