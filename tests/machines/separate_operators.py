"""Operators with separate state directories, and plain hosts for them."""

import contextlib
import dataclasses
import pathlib
import shutil
from collections.abc import Iterator

from provisioner.machines.base_image import DEFAULT_IMAGE
from provisioner.state import ClusterHome
from tests.machines.conftest import BIN, Done, KubectlUser, Operator, run
from tests.machines.other_releases import other_release
from tests.machines.plain_hosts import Hosts, booted_hosts


@dataclasses.dataclass
class Person(KubectlUser):
    """An operator of one cluster."""

    home: pathlib.Path
    cluster: str
    env: dict[str, str]

    def try_provision(self, *arguments: str, **env: str) -> Done:
        own = {"HANSE_HOME": str(self.home), "KUBECONFIG": str(self.home / "merged-kubeconfig")}
        return run([str(BIN / "provision"), *arguments], env={**self.env, **own, **env}, timeout=900)

    def provision(self, *arguments: str) -> str:
        done = self.try_provision(*arguments)
        assert done.code == 0, done.err + done.out
        return done.out

    @property
    def kubeconfig(self) -> pathlib.Path:
        return self.home / "clusters" / self.cluster / "kubeconfig"

    @property
    def kubectl_env(self) -> dict[str, str]:
        return {"HOME": str(self.home)}

    def import_release(self, folder: pathlib.Path, path: str, content: str) -> str:
        """Import a release with one more file, and return its digest."""
        return other_release(Operator(self.home, str(BIN / "kubectl")), folder, self.cluster, {path: content})


@contextlib.contextmanager
def new_operators(operator: Operator, cluster: str, count: int, env: dict[str, str]) -> Iterator[list[Person]]:
    """Yield operators with empty state directories. They share only the download cache."""
    root = operator.home / f"{cluster}-operators"
    shutil.rmtree(root, ignore_errors=True)
    (operator.home / "cache").mkdir(exist_ok=True)
    people = [Person(root / str(number), cluster, env) for number in range(count)]
    for person in people:
        person.home.mkdir(parents=True)
        (person.home / "cache").symlink_to(operator.home / "cache")
    try:
        yield people
    finally:
        shutil.rmtree(root)


def plain_hosts(operator: Operator, name: str, count: int) -> contextlib.AbstractContextManager[Hosts]:
    return booted_hosts(ClusterHome(operator.home, f"{name}-hosts"), name, [DEFAULT_IMAGE] * count)
