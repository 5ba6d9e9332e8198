"""
The layers of a release for one architecture. Each is cached under a hash of its inputs.

A change to Hanse's own code therefore rebuilds only the services and the agent's image, and downloads nothing.
"""

import functools
import hashlib
import json
import shutil
import tempfile
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from cluster.process.atomic_file import rename_tree_durably
from inventory.model import ComponentBuild
from provisioner.bundle import agent_image, contents, runtime, services
from provisioner.bundle.architectures import Architecture, local_architecture
from provisioner.bundle.archive import write_segment
from provisioner.bundle.base_images import base_images, restic_image
from provisioner.bundle.builds import identity
from provisioner.bundle.bytecode import Compiler, compile_modules, find_compiler
from provisioner.bundle.debian.deb_file import unpack_deb
from provisioner.bundle.debian.fetch import deb_path, fetch_locked
from provisioner.bundle.debian.index import PackageIndex
from provisioner.bundle.debian.lock import read_lock, read_timestamp
from provisioner.bundle.debian.mirrors import find_mirror, find_snapshot
from provisioner.bundle.debian_root import DebianRoot, is_used
from provisioner.bundle.images import image_archive
from provisioner.bundle.upstream_builds import upstream_programs

Report = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class Layer:
    path: Path

    @property
    def tree(self) -> Path:
        return self.path / "tree"

    @property
    def segment(self) -> Path:
        """The tree in compressed form; see `archive`."""
        return self.path / "segment.zst"


def hash_of(*parts: object) -> str:
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:16]


def hash_files(paths: Iterable[Path]) -> str:
    digest = hashlib.sha256()
    for path in sorted(paths):
        if path.is_file() and "__pycache__" not in path.parts:
            digest.update(path.name.encode())
            digest.update(path.read_bytes())
    return digest.hexdigest()[:16]


@functools.cache
def recipe() -> str:
    """Return a hash of the code that builds releases."""
    return hash_files(Path(__file__).parent.rglob("*.py"))


def _runtime_recipe() -> str:
    """
    Return a hash of the code that changes the runtime after its key is computed.

    Every program contains the key. If unrelated code changed it, upgrades would have to send all programs again.
    """
    names = ("architectures.py", "bytecode.py", "elf.py", "runtime.py")
    return hash_files(Path(__file__).with_name(name) for name in names)


class Layers:
    """Each layer is built when it is first used. The caller holds the lock of the cache."""

    def __init__(self, cache: Path, architecture: Architecture, report: Report) -> None:
        self._cache = cache
        self.architecture = architecture
        self._report = report
        self._locked = read_lock()[architecture]

    @functools.cached_property
    def packages(self) -> Layer:
        """The unpacked Debian packages. The other layers are built from this one, which is not part of a release."""
        inputs = (self._locked, recipe())
        return self.layer("packages", inputs, self._build_packages, "Downloading Debian packages", packed=False)

    @functools.cached_property
    def versions(self) -> dict[str, str]:
        """The version of each Debian package that was used."""
        return dict(json.loads((self.packages.tree / "versions.json").read_text()))

    @property
    def replaced(self) -> dict[str, dict[str, str]]:
        """The packages that differ from the lock file, with the locked and the used version."""
        locked = {name: package.version for name, package in self._locked.items()}
        return {
            name: {"locked": locked.get(name, ""), "used": version}
            for name, version in self.versions.items()
            if version != locked.get(name)
        }

    @functools.cached_property
    def runtime(self) -> Layer:
        return self.layer("runtime", self._package_inputs, self._build_runtime, "Building the runtime")

    @property
    def runtime_key(self) -> str:
        return (self.runtime.tree / runtime.DIRECTORY / runtime.KEY_FILE).read_text().strip()

    @functools.cached_property
    def compiler(self) -> Compiler | None:
        """Bytecode is the same for all architectures, so the runtime for this machine compiles it for all."""
        native = local_architecture()
        if native is None:
            return find_compiler(None)
        layers = self if native is self.architecture else Layers(self._cache, native, self._report)
        return find_compiler(layers.runtime.tree / runtime.DIRECTORY)

    def programs(self, components: Sequence[ComponentBuild]) -> Layer:
        build = functools.partial(self._build_programs, components)
        return self.layer("programs", (self._package_inputs, identity(components)), build, "Adding programs and images")

    @functools.cached_property
    def dependencies(self) -> Layer:
        inputs = (services.LOCK_FILE.read_text(), recipe(), bool(self.compiler))
        return self.layer("python", inputs, self._build_dependencies, "Downloading Python packages")

    def services(self, sources: str) -> Layer:
        """`sources` is a hash of Hanse's own packages."""
        inputs = (sources, self.dependencies.path.name, self._package_inputs)
        return self.layer("services", inputs, self._build_services, "Compiling the services")

    @property
    def _root(self) -> DebianRoot:
        return DebianRoot(self.packages.tree, self.architecture)

    @property
    def _package_inputs(self) -> object:
        return self.packages.path.name, self.versions

    def _build_packages(self, tree: Path) -> None:
        mirror, downloads = find_mirror(), self._cache / "downloads" / self.architecture
        index = PackageIndex(mirror, self.architecture, self._report)
        snapshot = find_snapshot(read_timestamp(), mirror.proxy)
        used = fetch_locked(self._locked, mirror, snapshot, index, downloads, self._report)
        files = [deb_path(downloads, package) for package in used.values()]
        for file in files:
            unpack_deb(file, tree, is_used)
        for unused in set(downloads.glob("*.deb")) - set(files):
            unused.unlink()
        (tree / "versions.json").write_text(json.dumps({name: package.version for name, package in used.items()}))

    def _build_runtime(self, tree: Path) -> None:
        directory = tree / runtime.DIRECTORY
        _write_files(directory, runtime.build_runtime(self._root, _runtime_recipe()).files, runtime.is_executable)
        for alias in runtime.PYTHON_ALIASES:
            (directory / "bin" / alias).symlink_to("python3")
        compiler = find_compiler(directory) if self.architecture is local_architecture() else self.compiler
        compile_modules(compiler, directory / "lib")

    def _build_programs(self, components: Sequence[ComponentBuild], tree: Path) -> None:
        upstream: dict[str, bytes] = {}
        for build in components:
            upstream |= upstream_programs(build, self.architecture, self._cache)
        for path, name in contents.PROGRAMS.items():
            program = runtime.relocated(upstream.get(name) or self._root.program(name), self.runtime_key)
            _write_files(tree, {path: program}, lambda _: True)
        licenses = {f"licenses/{name}": content for name, content in self._root.licenses()}
        _write_files(tree, {"images/base.tar": image_archive(base_images(self._root)), **licenses})
        # Nodes unpack an image named *agent.tar only when a Pod uses it.
        _write_files(tree, {"images/backup-agent.tar": image_archive((restic_image(self._root),))})

    def _build_dependencies(self, tree: Path) -> None:
        services.install_dependencies(tree / "site-packages", self.architecture)
        compile_modules(self.compiler, tree / "site-packages")

    def _build_services(self, tree: Path) -> None:
        own = tree / "site-packages"
        for package in services.own_packages():
            services.copy_services(package, own)
        compile_modules(self.compiler, own)
        services.write_launchers(tree / "bin", runtime.runtime_path(self.runtime_key))
        image = agent_image.agent_image(self._root, (self.dependencies.tree / "site-packages", own))
        _write_files(tree, {"images/federation-agent.tar": image_archive((image,))})

    def layer(
        self, name: str, inputs: object, build: Callable[[Path], None], title: str, *, packed: bool = True
    ) -> Layer:
        """Build in a temporary directory and rename it when it is complete. Older versions of the layer are deleted."""
        directory, prefix = self._cache / "layers", f"{name}-{self.architecture}-"
        layer = Layer(directory / f"{prefix}{hash_of(inputs)}")
        if layer.path.exists():
            return layer
        self._report(f"{title} ({self.architecture})")
        directory.mkdir(parents=True, exist_ok=True)
        # After an interrupt, a thread or a child process may still write there. The next build deletes what remains.
        with tempfile.TemporaryDirectory(dir=directory, prefix=f".{prefix}", ignore_cleanup_errors=True) as scratch:
            partial = Layer(Path(scratch) / "layer")
            partial.tree.mkdir(parents=True)
            build(partial.tree)
            if packed:
                write_segment(partial.tree, partial.segment)
            rename_tree_durably(partial.path, layer.path)
        for older in (*directory.glob(f"{prefix}*"), *directory.glob(f".{prefix}*")):
            if older != layer.path:
                shutil.rmtree(older)
        return layer


def _write_files(directory: Path, files: Mapping[str, bytes], executable: Callable[[str], bool] | None = None) -> None:
    for name, content in files.items():
        path = directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
        path.chmod(0o755 if executable and executable(name) else 0o644)
