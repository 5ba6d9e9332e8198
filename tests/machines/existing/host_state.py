"""Compare hosts with their state before the cluster was installed."""

from provisioner.machines.nspawn_process import inits
from tests.machines.conftest import run
from tests.machines.existing.story import MASTER, MINIMAL, OLD
from tests.machines.plain_hosts import Hosts

SNAPSHOT = r"""
ip -br link | sed 's/[@ ].*//'; ip -4 -br address show host0 | awk '{print $3, $4}'
awk '$2 !~ "^(/tmp|/var/tmp|/run/cred)" {print "mount", $2}' /proc/mounts
ps -eo args | grep -e '^/opt/hanse' -e '^/pause' -e containerd | grep -v grep
find / -xdev \( -path /proc -o -path /sys -o -path /tmp -o -path /run -o -path /var/log -o -path /var/tmp \) -prune \
  -o -print
find /run /var/lib /var/log -not -path '/run/[cs]*' -not -path '/run/udev*' -not -path '/var/log/journal*'
cut -d: -f1 /etc/passwd /etc/group; ip rule; ip route show table all; find /sys/fs/cgroup -name 'kubepods*'
"""


MANIFEST = r"""
python3 - <<'END'
import hashlib, os, stat
skipped = ("/proc", "/sys", "/dev", "/tmp", "/run", "/var/tmp", "/var/log", "/root/.ssh")
for folder, folders, files in os.walk("/"):
    folders[:] = sorted(one for one in folders if os.path.join(folder, one) not in skipped)
    for name in sorted(files + folders):
        path = os.path.join(folder, name)
        found = os.lstat(path)
        content = ""
        if stat.S_ISLNK(found.st_mode):
            content = os.readlink(path)
        elif stat.S_ISREG(found.st_mode):
            with open(path, "rb") as file:
                content = hashlib.sha256(file.read()).hexdigest()
        print(f"{path} {found.st_mode:o} {found.st_uid}:{found.st_gid} {content}")
END
"""
KEPT_BY_THE_SYSTEM = (
    "/etc/passwd- ", "/etc/group- ", "/etc/shadow- ", "/etc/gshadow- ",  # useradd's backup files
    "/var/lib/containerd 4", "/var/lib/etcd 4",  # the host's own mounts remain, with the mode that the service needed
    "/var/lib/systemd/", "/etc/.pwd.lock ", "/var/cache/ldconfig/",
)  # fmt: skip
"""Files that Debian writes on its own, or keeps after a user is removed."""


FILES = "find /opt /tmp /var/tmp /root /etc -xdev -not -path '*/systemd-private-*' -not -name '*-' | sort"


class Original:
    """Each method returns the differences from the time when this object was created."""

    def __init__(self, hosts: Hosts) -> None:
        self._hosts = hosts
        self._resources = {number: self._read_resources(number) for number in (MASTER, OLD)}
        self._contents = self._read_contents()
        self._names = self._read_names()

    def left_on(self, number: int) -> list[str]:
        """Runs this machine's `nft`, because hosts do not have it."""
        (process,) = inits(self._hosts.root(number))
        tables = run(["nsenter", f"--target={process}", "--net", "nft", "list", "tables"])
        assert tables.code == 0, tables.err
        return sorted(self._read_resources(number) - self._resources[number]) + tables.out.splitlines()

    def changed_on_the_master(self) -> list[str]:
        """Compare the path, mode, owner and content of every file."""
        return sorted(self._contents ^ self._read_contents())

    def changed_on_the_minimal_host(self) -> list[str]:
        """Compare only the names of files, because the host has no Python."""
        return sorted(self._names ^ self._read_names())

    def _read_resources(self, number: int) -> set[str]:
        lines = self._hosts.sh(number, SNAPSHOT).splitlines()
        assert lines
        return set(lines)

    def _read_contents(self) -> set[str]:
        lines = self._hosts.sh(MASTER, MANIFEST).splitlines()
        assert len(lines) > 1000
        return {line for line in lines if not line.startswith(KEPT_BY_THE_SYSTEM)}

    def _read_names(self) -> set[str]:
        return set(self._hosts.sh(MINIMAL, FILES).splitlines())
