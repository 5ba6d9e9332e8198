"""
A real libvirtd in its own mount, PID and network namespaces.

Its bridges, firewall rules, files and guests are invisible to other tests, and end with it. Nothing in its network has
a route to the outside. It has no KVM, so guests are emulated on every machine.
"""

import contextlib
import dataclasses
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import psutil

from provisioner.machines.programs import killed_with_parent
from tests.waiting import eventually

_START = """
cd "$1"
mkdir run lib log cache
cp -a /etc etc
mount -t sysfs sysfs /sys
for name in etc run; do mount --bind $name /$name; done
for name in lib log cache; do mount --bind $name /var/$name; done
if [ -e /dev/kvm ]; then mount --bind /dev/null /dev/kvm; fi
ip link set lo up
grep -q ^libvirt-qemu: /etc/passwd || echo libvirt-qemu:x:64055:64055::/:/bin/false >> /etc/passwd
grep -q ^libvirt-qemu: /etc/group || echo libvirt-qemu:x:64055: >> /etc/group
rm -rf etc/libvirt
mkdir -p /etc/libvirt /var/lib/libvirt/images
cat > /etc/libvirt/qemu.conf <<END
security_driver = "none"
cgroup_controllers = []
namespaces = []
stdio_handler = "file"
remember_owner = 0
END
echo 'auth_unix_rw = "none"' > /etc/libvirt/libvirtd.conf
libvirtd > log/libvirtd 2>&1 &
wait
"""


@dataclasses.dataclass(frozen=True)
class Libvirtd:
    folder: Path
    pid: int

    @property
    def socket(self) -> Path:
        return self.folder / "run/libvirt/libvirt-sock"

    @property
    def uri(self) -> str:
        return f"qemu+unix:///system?socket={self.socket}"

    @property
    def images(self) -> Path:
        return self.folder / "lib/libvirt/images"

    @property
    def in_network(self) -> list[str]:
        """The prefix of a command that must reach the guests."""
        return ["nsenter", f"--net=/proc/{self.pid}/ns/net"]

    def virsh(self, *arguments: str) -> str:
        return subprocess.check_output(["virsh", "-q", "-c", self.uri, *arguments], text=True).strip()

    def everything(self) -> list[str]:
        """Return all domains, networks, pools and their files."""
        objects = self.virsh("list --all --name; net-list --all --name; pool-list --all --name").split()
        return sorted([*objects, *(path.name for path in self.images.rglob("*"))])


@contextlib.contextmanager
def running_libvirtd() -> Iterator[Libvirtd]:
    with tempfile.TemporaryDirectory(prefix="hanse-libvirt-", dir="/var/tmp") as folder:
        argv = ["unshare", "--net", *killed_with_parent(["sh", "-ec", _START, "sh", folder])]
        with subprocess.Popen(argv, umask=0o022) as process:
            try:
                daemon = Libvirtd(Path(folder), process.pid)
                eventually(daemon.socket.exists, "libvirtd's socket", 120)
                yield daemon
            finally:
                for init in psutil.Process(process.pid).children():
                    init.kill()  # unshare exits after every process in the namespace has ended
