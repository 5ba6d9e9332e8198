"""Build the files of a release from the current commit: `make release`. RELEASING.md describes the procedure."""

import argparse
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from cluster.version import VERSION
from provisioner.bundle.architectures import Architecture
from provisioner.bundle.download import file_sha256
from provisioner.bundle.files import import_bundle
from tests.distribution.bill_of_materials import bill_of_materials
from tests.distribution.readiness import head_commit, release_problems
from tests.packages import ROOT, UV, call, installed


def build_packages(commit: str, scratch: Path, target: Path) -> Path:
    """Build the sdist from the commit, so that it has no ignored file, and the wheel from it. Return the wheel."""
    call("git", "archive", "--prefix=source/", f"--output={scratch / 'source.tar'}", commit, cwd=ROOT)
    call("tar", "-xf", "source.tar", cwd=scratch)
    call(UV, "build", "--quiet", "--no-create-gitignore", "--out-dir", target, scratch / "source", timeout=1800)
    return target / f"hanse-{VERSION}-py3-none-any.whl"


def build_host_releases(wheel: Path, commit: str, architectures: Sequence[Architecture], scratch: Path) -> None:
    """Export them with the installed wheel, so that its users build a release with the same digest."""
    programs = installed(scratch / "environment", f"{wheel}[operator]", "--constraints", ROOT / "requirements-dev.lock")
    for architecture in architectures:
        exported = wheel.with_name(f"hanse-{VERSION}-{architecture}.bundle")
        subprocess.run([programs / "provision", "bundle", "export", exported, f"--arch={architecture}"], check=True)
        archive = import_bundle(exported, scratch).archive(architecture)
        exported.with_suffix(".cdx.json").write_text(bill_of_materials(archive, file_sha256(exported), commit))


def write_checksums(directory: Path) -> None:
    lines = [f"{file_sha256(path)}  {path.name}\n" for path in sorted(directory.iterdir())]
    (directory / "SHA256SUMS").write_text("".join(lines))


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.distribution", description=__doc__)
    parser.add_argument("--out-dir", type=Path, default=ROOT / "dist" / VERSION, help="a directory to create")
    target = parser.parse_args().out_dir.absolute()
    problems = release_problems(ROOT, VERSION)
    if target.exists():
        problems.append(f"{target} exists. Remove it to build the release again.")
    if problems:
        sys.exit("\n".join([f"Cannot release {VERSION}.", *problems]))
    commit = head_commit(ROOT)
    target.parent.mkdir(parents=True, exist_ok=True)
    # The target appears only when it is complete. The source is unpacked elsewhere, outside any git checkout.
    with tempfile.TemporaryDirectory(dir=target.parent) as staging, tempfile.TemporaryDirectory() as scratch:
        files = Path(staging, "files")
        print(f"Building the sdist and the wheel of {VERSION} from commit {commit[:12]}", flush=True)
        wheel = build_packages(commit, Path(scratch), files)
        build_host_releases(wheel, commit, list(Architecture), Path(scratch))
        write_checksums(files)
        files.rename(target)
    print(f"The release is in {target}:\n{(target / 'SHA256SUMS').read_text()}", end="")


if __name__ == "__main__":
    main()
