"""
The services in a release: Hanse's own Python packages, their dependencies, and one launcher for each service.

A launcher imports from its own release, so a running service keeps its modules when `current` changes.
"""

import shutil
import subprocess
import sys
from collections.abc import Collection
from pathlib import Path

import cluster
from cluster.cli_support.extras import install_command
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.contents import PYTHON
from provisioner.bundle.errors import BundleBuildError
from provisioner.bundle.runtime import CA_CERTIFICATES, PYTHON_ALIASES

LOCK_FILE = Path(__file__).with_name("requirements.lock")

LAUNCHERS = {
    "kube-apiserver": "cluster.apiserver",
    "kube-controller-manager": "cluster.controller_manager",
    "kube-scheduler": "cluster.scheduler",
    "kubelet": "cluster.kubelet",
    "kube-proxy": "cluster.kube_proxy",
    "cluster-dns": "cluster.dns",
    "cluster-ingress": "cluster.ingress",
    "log-shipper": "cluster.log_shipper",
    "etcd-snapshot": "cluster.snapshots",
    "etcd-offsite": "cluster.snapshots.offsite",
    "etcd-defragment": "cluster.snapshots.defragment",
    "etcd-guard": "cluster.snapshots.guard",
    "lease-guard": "cluster.kubelet.lease_guard",
    "host-maintenance": "cluster.host_maintenance",
    "try-bucket": "cluster.data.leases.trial",
    "api-address": "cluster.kube_proxy.hold_address",
    "renew-certificates": "cluster.pki.renew_on_host",
    "federation-apiserver": "federation.apiserver",
    "federation-controller-manager": "federation.controller_manager",
    "federation-dns": "federation.dns_server",
}

AWS_SERVICES = ("ec2", "elbv2", "route53", "s3", "sts")
"""The AWS APIs that hosts call. The models of the other APIs are nine tenths of boto3 and are deleted."""
CLOUDFLARE_APIS = ("dns", "zones", "analytics_engine", "analytics_query", "rules", "shared", "shared_params")
"""The two Cloudflare APIs that hosts call, and the packages that those import. The others, 55 MB, are deleted."""

_HOST_CA_FILES = ("/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/ca-bundle.pem")
"""The trust stores of the Debian, RHEL and SUSE families. The release's OpenSSL only knows Debian's location."""

_LAUNCHER = """#!{runtime}/bin/{python} -ISXutf8
import os, runpy, sys
os.umask(0o022)
os.environ.setdefault("SSL_CERT_FILE", next(filter(os.path.exists, {ca_files!r})))
sys.path.insert(0, os.path.join(os.path.dirname(os.path.dirname(os.path.realpath(__file__))), "site-packages"))
from cluster.process.slow_start import report_start_progress
report_start_progress()
runpy.run_module({module!r}, run_name="__main__", alter_sys=True)
"""

_EXCLUDED = shutil.ignore_patterns("__pycache__", "*.pyc", "[0-9][0-9][0-9][0-9]-*.md", "*.proto", ".gitkeep")
"""The numbered pages are the decision records. A package can have the same name as their folder."""


def own_packages() -> list[Path]:
    """Return the directories of the packages that hosts run. The provisioner must not import the federation."""
    services = Path(cluster.__file__).parent
    return [services, services.with_name("federation")]


def install_dependencies(
    target: Path, architecture: Architecture, lock_file: Path = LOCK_FILE, aws_services: Collection[str] = AWS_SERVICES
) -> None:
    """Install the locked wheels for the release's Python into `target`."""
    argv = [
        _uv(), "pip", "install", "--quiet", "--no-config", "--target", str(target), "--requirements", str(lock_file),
        # The lock file is complete, and overrides some needlessly narrow requirements of its packages.
        "--no-deps", "--require-hashes", "--only-binary", ":all:", "--python-version", PYTHON,
        "--python-platform", f"{architecture.machine}-manylinux_2_34", "--link-mode", "copy",
        "--python", sys.executable,
    ]  # fmt: skip
    result = subprocess.run(argv, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise BundleBuildError(
            "cannot download the services' Python packages",
            why=" / ".join(result.stderr.strip().splitlines()[-3:]),
            next_step="Check that the Python package index is reachable, then run the command again.",
        )
    models = [path for path in (target / "botocore" / "data").iterdir() if path.is_dir()]
    unused = [path for path in models if path.name not in aws_services]
    unused += unused_cloudflare_apis(target)
    for path in (*(target / name for name in ("bin", ".lock", "boto3/data", "boto3/examples")), *unused):
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)


def unused_cloudflare_apis(site_packages: Path) -> list[Path]:
    apis = (path for part in ("resources", "types") for path in site_packages.glob(f"cloudflare/{part}/*/"))
    return [path for path in apis if path.name not in CLOUDFLARE_APIS]


def copy_services(package: Path, target: Path) -> None:
    shutil.copytree(package, target / package.name, ignore=_EXCLUDED)


def write_launchers(target: Path, runtime: str) -> None:
    """`runtime` is the path of the release's runtime on a host."""
    target.mkdir(parents=True, exist_ok=True)
    ca_files = (*_HOST_CA_FILES, f"{runtime}/{CA_CERTIFICATES}")
    for name, module in LAUNCHERS.items():
        path = target / name
        python = name if name in PYTHON_ALIASES else "python3"
        path.write_text(_LAUNCHER.format(runtime=runtime, python=python, ca_files=ca_files, module=module))
        path.chmod(0o755)


def _uv() -> str:
    installed = Path(sys.executable).with_name("uv")
    program = str(installed) if installed.exists() else shutil.which("uv")
    if not program:
        raise BundleBuildError(
            "cannot build the release",
            why="the program `uv` is neither in this Python environment nor on the PATH",
            next_step=f"Install the operator's packages: `{install_command('operator')}`.",
        )
    return program
