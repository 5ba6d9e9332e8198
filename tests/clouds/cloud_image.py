"""
Turn a local machine into a cloud image: Debian's cloud-init and sudo, and a NoCloud seed with the user data.

cloud-init runs without a network and sees no disks, so it cannot reach the metadata service or the disks of the machine
that runs the tests.
"""

import compileall
import hashlib
import json
import pathlib
import shutil
import subprocess
import tempfile
from urllib.parse import urlsplit

from provisioner.bundle.debian.fetch import unpack_packages
from provisioner.file_lock import file_lock

_LIBRARIES = (
    "attr", "certifi", "chardet", "charset-normalizer", "configobj", "idna", "jinja2", "json-pointer", "jsonpatch",
    "jsonschema", "markupsafe", "netifaces", "pyrsistent", "requests", "six", "urllib3", "yaml",
)  # fmt: skip
_PACKAGES = ("cloud-init", "sudo", "libyaml-0-2", *(f"python3-{name}" for name in _LIBRARIES))
_UNITS, _SEED = "etc/systemd/system", "var/lib/cloud/seed/nocloud"
_SETTINGS = {
    "datasource_list": ["NoCloud"],
    "datasource": {"NoCloud": {"fs_label": None}},
    "network": {"config": "disabled"},
    "growpart": {"mode": "off"},
    "resize_rootfs": False,
    "disable_root": False,
    # The other modules of these stages need a network, a console or a boot loader.
    "cloud_config_modules": ["timezone", "runcmd"],
    "cloud_final_modules": ["write-files-deferred", "scripts-user"],
}
_CLOUD_INIT = """\
[Unit]
Before=ssh.service
[Service]
Type=oneshot
RemainAfterExit=yes
StandardOutput=append:/var/log/cloud-init-output.log
ExecStart=unshare --net --mount sh -ec 'mount -t tmpfs none /sys/block; \
  cloud-init init --local; cloud-init modules --mode=config; cloud-init modules --mode=final'
"""
_CREDENTIALS = """\
[Service]
Environment=AWS_ENDPOINT_URL={url} AWS_ACCESS_KEY_ID=made-up AWS_SECRET_ACCESS_KEY=made-up
Environment=AWS_EC2_METADATA_DISABLED=true
"""


def ensure_packages(cache: pathlib.Path) -> pathlib.Path:
    """Return a directory with the files that a cloud image has in addition to the base image."""
    files = cache / "tests" / f"cloud-image-{hashlib.sha256(repr(_PACKAGES).encode()).hexdigest()[:12]}"
    files.parent.mkdir(parents=True, exist_ok=True)
    with file_lock(files.with_suffix(".lock"), "the cloud image"):
        if not files.exists():
            with tempfile.TemporaryDirectory(dir=files.parent) as work:
                root = pathlib.Path(work, "root")
                unpack_packages({"bookworm": _PACKAGES}, pathlib.Path(work, "apt"), root)
                for startup in ("lib", "etc/init.d", "etc/profile.d"):  # only the unit above starts cloud-init
                    shutil.rmtree(root / startup)
                (root / "usr/bin/sudo").chmod(0o4755)
                compileall.compile_dir(root / "usr/lib/python3", quiet=1)
                root.rename(files)
    return files


def install(root: pathlib.Path, packages: pathlib.Path, *, instance: str, user: str, key: str, user_data: str) -> None:
    """Prepare the file system of a machine that has not booted yet. `key` is the user's public SSH key."""
    root.mkdir(parents=True, exist_ok=True)
    subprocess.run(["cp", "-a", packages / "usr", packages / "etc", root], check=True)
    settings = _SETTINGS | {"system_info": {"default_user": {"name": user}}}
    _write(root / "etc/cloud/cloud.cfg.d/90_simulation.cfg", json.dumps(settings))
    _write(root / _SEED / "meta-data", json.dumps({"instance-id": instance, "dsmode": "local", "public-keys": [key]}))
    _write(root / _SEED / "user-data", user_data)
    _enable(root, "cloud-init.service", _CLOUD_INIT)


def route_to_simulation(root: pathlib.Path, endpoint: str, router: str) -> None:
    """Make the simulation's loopback URL work on the machine, and point the controllers at it."""
    port = urlsplit(endpoint).port
    proxy = f"[Service]\nExecStart=/lib/systemd/systemd-socket-proxyd {router}:{port}\n"
    _write(root / _UNITS / "simulation.service", proxy)
    _enable(root, "simulation.socket", f"[Socket]\nListenStream=127.0.0.1:{port}\n")
    _write(root / _UNITS / "kube-controller-manager.service.d/simulation.conf", _CREDENTIALS.format(url=endpoint))


def complaints(root: pathlib.Path) -> list[str]:
    """Return cloud-init's warnings and errors, which include violations of its schema."""
    lines = [line for log in root.glob("var/log/cloud-init*.log") for line in log.read_text().splitlines()]
    return [line for line in lines if any(mark in line for mark in ("[WARNING]", "[ERROR]", "Traceback"))]


def _enable(root: pathlib.Path, unit: str, content: str) -> None:
    _write(root / _UNITS / unit, content)
    _write(root / _UNITS / f"multi-user.target.d/{unit}.conf", f"[Unit]\nWants={unit}\n")


def _write(path: pathlib.Path, content: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(content)
