"""Install the node autoscaler on a master, and remove it."""

import asyncio
import tempfile
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from cluster.process.atomic_file import SHELL_FUNCTIONS
from inventory.model import HostSpec
from inventory.settings.proxy import ENVIRONMENT as PROXY
from provisioner.bundle import runtime
from provisioner.bundle.architectures import Architecture, architecture_of
from provisioner.bundle.autoscaler import program_digest, write_program
from provisioner.bundle.model import Bundle, archive_name
from provisioner.operations.login_keys import set_keys
from provisioner.progress import Progress
from provisioner.sharing import replicas
from provisioner.state import ClusterHome
from provisioner.transports.base import Transport, file_chunks
from provisioner.transports.ssh import forced_command_option

UNIT = "node-autoscaler"
_UNIT_FILE = f"/etc/systemd/system/{UNIT}.service"
_RUNTIME = f"/opt/hanse/current/{runtime.DIRECTORY}"
_SERVICE = """\
# Written by `provision` for release {release}. Time of the proxy setting: {proxy_time}.
[Unit]
Description=Node autoscaler of cluster {cluster}
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0

[Service]
Environment=HANSE_HOME={directory} HOME={directory} PYTHONPATH={directory}/programs/{program} PYTHONUTF8=1
EnvironmentFile=-{proxy}
ExecStart={runtime}/bin/python3 -P -m provisioner pools autoscale {cluster}
Restart=always
RestartSec=5
NoNewPrivileges=yes
PrivateTmp=yes
ProtectHome=yes
ProtectSystem=strict
ReadWritePaths={directory}

[Install]
WantedBy=multi-user.target
"""
_INSPECT = f"""
uname -m; stat -c %y {PROXY} 2> /dev/null || echo none
ls programs "clusters/$1/bundle" 2> /dev/null || true
! systemctl -q is-active {UNIT} || cat {_UNIT_FILE}
"""
_UNPACK = f"""
rm -rf programs/new; mkdir -p programs/new; cat > programs/new.zst
{_RUNTIME}/portable/zstd -tq programs/new.zst
{_RUNTIME}/portable/zstd -dcq programs/new.zst | tar -xf - -C programs/new
rm programs/new.zst; rename_tree_durably programs/new "programs/$1"
"""
_STORE_RELEASE = """
mkdir -p "clusters/$1/bundle"; cd "clusters/$1/bundle"; find . -type f ! -name "${2%%.*}.*" -delete
cat > new; echo "$3  new" | sha256sum -c --quiet >&2; printf %s "$3" > "$2.sha256"; sync "$2.sha256"
rename_durably new "$2"
"""
_START = f"""
cat > {_UNIT_FILE}.new; chmod 644 {_UNIT_FILE}.new; rename_durably {_UNIT_FILE}.new {_UNIT_FILE}
systemctl daemon-reload; systemctl -q enable {UNIT}; sync -f {_UNIT_FILE}; systemctl restart {UNIT}
find programs -mindepth 1 -maxdepth 1 ! -name "$1" -exec rm -rf {{}} +
"""
_REMOVE = f"""
[ ! -e {_UNIT_FILE} ] || systemctl -q disable --now {UNIT}
rm -rf {_UNIT_FILE} "$PWD"; sync -f /etc/systemd/system; systemctl daemon-reload
"""


async def install(
    transport: Transport,
    home: ClusterHome,
    release: str,
    archives: Mapping[Architecture, Callable[[], Bundle]],
    progress: Progress,
) -> None:
    """Install the program and the release's archives, and start the service, unless that is done."""
    program, inspected = program_digest(), await _run(transport, _INSPECT, home.name)
    machine, proxy_time, *present = inspected.splitlines()
    if program not in present:
        progress.line("install the node autoscaler", transport.host)
        with tempfile.NamedTemporaryFile(dir=home.path) as file:
            archive, architecture = Path(file.name), architecture_of(machine) or Architecture.AMD64
            await asyncio.to_thread(write_program, home.cache, architecture, archive, progress.line)
            await _run(transport, _UNPACK, program, content=file_chunks(archive))
    for architecture, get_bundle in archives.items():
        if (name := archive_name(release, architecture)) not in present:
            progress.line(f"store release {release} ({architecture}) for new nodes", transport.host)
            bundle = await asyncio.to_thread(get_bundle)
            chunks = file_chunks(bundle.archive(architecture))
            await _run(transport, _STORE_RELEASE, home.name, name, bundle.checksums[architecture], content=chunks)
    unit = _SERVICE.format(
        cluster=home.name,
        directory=replicas.DIRECTORY,
        program=program,
        release=release,
        runtime=_RUNTIME,
        proxy=PROXY,
        proxy_time=proxy_time,
    )
    if not inspected.endswith(unit):
        progress.line("start the node autoscaler", transport.host)
        await _run(transport, _START, program, content=[unit.encode()])


async def accept_key(transport: Transport, master: HostSpec, key: str) -> None:
    """Let the autoscaler's key read and write its state on this master, and nothing else."""
    await _run(transport, "\ncat > serve.new; rename_durably serve.new serve", content=[replicas.SERVE.encode()])
    serve = ["sh", f"{replicas.DIRECTORY}/serve", str(replicas.DIRECTORY)]
    option = forced_command_option(["sudo", "-n", *serve] if master.ssh.become else serve)
    await set_keys(transport, master, [f"restrict,{option} {key}"], ())


async def remove(transport: Transport, master: HostSpec, key: str, progress: Progress) -> None:
    progress.line("remove the node autoscaler", transport.host)
    await set_keys(transport, master, (), [key])
    await _run(transport, _REMOVE)


async def _run(transport: Transport, script: str, *arguments: str, content: Iterable[bytes] = ()) -> str:
    prologue = SHELL_FUNCTIONS + 'set -eu; umask 077; mkdir -p "$0"; cd "$0"'
    argv = ["sh", "-c", prologue + script, str(replicas.DIRECTORY), *arguments]
    result = await transport.stream_in(argv, iter(content))
    next_step = "Correct the cause, then run the same command again."
    return result.checked("cannot update the node autoscaler", next_step, transport.host)
