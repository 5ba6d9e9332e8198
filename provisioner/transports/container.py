"""
The container of a federation host that shares its machine with a cluster.

It is a second systemd under systemd-nspawn, with the machine's /usr and network, and its own /etc, /opt, /run and /var.
Every command on such a host runs in it, so the same paths, units and ownership marks apply as on any other host.

The first command creates the container. The last one to end removes it again if nothing is installed in it, so a dry
run leaves nothing behind, and removing the host needs no further step.
"""

from collections.abc import Sequence

from inventory.model import CONTAINER_DIR
from provisioner.errors import HostUnfitError

UNIT = "hanse-federation-host.service"
UNAVAILABLE = 125
"""The exit code if the container does not start."""

_UNIT_FILE = f"""[Unit]
Description=Container of a federation host
StartLimitIntervalSec=0
After=network-online.target
Wants=network-online.target
RequiresMountsFor={CONTAINER_DIR}

[Service]
Type=notify
ExecStart=$(command -v systemd-nspawn) --quiet --boot --keep-unit --register=no --link-journal=no --timezone=off \
--resolv-conf=off --machine=hanse-federation-host --hostname=%H --directory={CONTAINER_DIR}/root \
--bind-ro=/usr --bind-ro=/etc:/host/etc --bind-ro=$(dirname "$resolver"):/host/resolver
KillMode=mixed
Delegate=yes
TasksMax=16384
Restart=always
RestartSec=1

[Install]
WantedBy=multi-user.target"""

_ENTER = rf"""#!/bin/sh
# Runs a command in the container of the federation host.
supervisor=$(systemctl show --property=MainPID --value {UNIT})
init=$(grep -ls "^PPid:[[:space:]]*$supervisor\$" /proc/[0-9]*/status | cut -d/ -f3 | head -n 1)
if [ "$supervisor" = 0 ] || [ ! -e "/proc/$init/root/host/resolver" ]; then
    echo "{UNIT} is not running" >&2
    exit {UNAVAILABLE}
fi
exec nsenter --target "$init" --mount --uts --ipc --pid --cgroup -- "$@"
"""

# The container's users get IDs that neither distributions nor systemd assign, so that they differ from the cluster's.
_SCRIPT = rf"""
home={CONTAINER_DIR} root={CONTAINER_DIR}/root unit=/etc/systemd/system/{UNIT}

create() {{
    command -v systemd-nspawn >/dev/null || {{ echo "systemd-nspawn is not installed"; exit 1; }}
    resolver=$(realpath /etc/resolv.conf)
    mkdir -p "$home"; chmod 700 "$home"
    mkdir -p "$root/etc/systemd/system" "$root/usr" "$root/opt" "$root/root" "$root/var/log/journal"
    cd "$root"
    for name in bin sbin lib lib64; do ln -sfn "usr/$name" "$name"; done
    for name in alternatives ca-certificates crypto-policies hosts ld.so.conf ld.so.conf.d pki ssl; do
        [ ! -e "/etc/$name" ] || ln -sfn "/host/etc/$name" "etc/$name"
    done
    ln -sfn "/host/resolver/${{resolver##*/}}" etc/resolv.conf
    for name in console-getty.service systemd-firstboot.service; do ln -sfn /dev/null "etc/systemd/system/$name"; done
    cat /etc/os-release > etc/os-release
    [ -s etc/machine-id ] || tr -d - < /proc/sys/kernel/random/uuid > etc/machine-id
    [ -s etc/passwd ] || echo root:x:0:0:root:/root:/bin/sh > etc/passwd
    [ -s etc/group ] || echo root:x:0: > etc/group
    printf 'SYS_%s_MIN 60800\nSYS_%s_MAX 60899\n' UID UID GID GID > etc/login.defs
    cat > "$home/enter" <<'END'
{_ENTER}END
    chmod 700 "$home/enter"
    cat > "$home/unit" <<END
{_UNIT_FILE}
END
    sync -f "$home"
    cp "$home/unit" "$unit"
    systemctl daemon-reload
}}

start() {{
    if ! systemctl is-active --quiet {UNIT}; then
        [ -s "$unit" ] || create
        systemctl enable --quiet --now {UNIT}
        sync -f "$unit"
    fi
    for _ in $(seq 300); do
        "$home/enter" systemctl is-active --quiet basic.target 2>/dev/null && return
        sleep 0.2
    done
    echo "it has not booted within a minute"; exit 1
}}

is_unused() {{
    for path in "$root"/opt/hanse "$root"/var/lib/hanse* "$root"/var/lib/etcd/* "$root"/var/tmp/hanse-runtime.*; do
        [ ! -e "$path" ] || return 1
    done
}}

remove() {{
    systemctl disable --now {UNIT} && rm -f "$unit" && rm -rf --one-file-system "$home"
    systemctl daemon-reload
}}

exec 9> /run/hanse-federation-host.users
flock --shared 9
(set -e; umask 022; flock 8; start) 8> /run/hanse-federation-host.lock </dev/null >&2
if [ $? = 0 ]; then "$home/enter" "$@" 9>&-; else (exit {UNAVAILABLE}); fi
code=$?
if is_unused && flock --nonblock 9 && is_unused; then remove </dev/null >/dev/null 2>&1; fi
exit $code
"""


class ContainerError(HostUnfitError):
    """The container does not start."""


def in_container(argv: Sequence[str]) -> list[str]:
    """Return the command for root on the machine that runs `argv` in the container."""
    return ["sh", "-c", _SCRIPT, "sh", *argv]


def container_error(host: str, why: str) -> ContainerError:
    return ContainerError(
        "cannot start the container that `shares_machine` needs",
        why=why,
        next_step=f"Install the package systemd-container on the machine, or read `journalctl -u {UNIT}` there.",
        host=host,
    )
