"""The tutorial's clusters and their federation as a release has created them, and their upgrade to this version."""

import contextlib
import os
import pathlib
import shutil
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from tests.machines.conftest import BIN, Operator
from tests.machines.released_clusters import OldCluster, programs_of
from tests.soak.guestbook import (
    IN_NAMESPACE,
    IN_PARALLEL,
    Guestbook,
    Write,
    assert_no_more_lost_than_stated,
    described_on_failure,
    tutorial,
    wait_until,
)
from tests.soak.postgresql import WITH_REDIS_AND_CURL


@dataclass
class Upgrade:
    guestbook: Guestbook
    old: OldCluster
    """An operator with the release's own cache, because each release deletes the layers of others."""
    cache: pathlib.Path
    """That of this version."""

    def mark_the_data(self) -> None:
        """Create the file `marker` in the database's claim."""
        east = self.guestbook.east
        (container,) = east.get("pod/db-0", IN_NAMESPACE)["spec"]["containers"]
        (volume,) = [mount["mountPath"] for mount in container["volumeMounts"] if mount["name"] == "data"]
        east.kubectl("exec", "db-0", IN_NAMESPACE, "--", "touch", f"{volume}/marker")

    @contextlib.contextmanager
    def undisturbed(self, writes: Sequence[Write]) -> Iterator[None]:
        """Require that the block changes the release, but restarts no Pod, loses no write and begins no copy again."""
        guestbook, east = self.guestbook, self.guestbook.east
        guestbook.wait_for_new_copy(guestbook.west)
        containers, release = self._containers(), east.shell("readlink /opt/hanse/current")
        (birth,) = self._marker_births()
        yield
        print(guestbook.status())
        assert east.shell("readlink /opt/hanse/current") != release
        assert self._containers() == containers
        assert self._marker_births() == {birth} != {"0"}
        assert {write.address for write in writes} == {east.address}
        assert {write.name for write in writes} <= guestbook.names(east)

    def _containers(self) -> set[str]:
        pods = self.guestbook.east.get("pods", "--selector=app in (db, web)", IN_NAMESPACE)["items"]
        return {status["containerID"] for pod in pods for status in pod["status"]["containerStatuses"]}

    def _marker_births(self) -> set[str]:
        """Return when the standby created the marker of each copy. A copy that begins again creates a new file."""
        find = "find /var/lib/hanse/volumes -name marker -exec stat -c %W {} + || true"
        return set(self.guestbook.west.shell(find).split())

    def upgrade_federation(self) -> None:
        programs = f"PATH={BIN}:$PATH PYTHONPATH={os.environ.get('PYTHONPATH', '')}"
        print(self.guestbook.terminal.run(f"{programs}; federate upgrade prod"))

    def upgrade_members(self) -> None:
        guestbook = self.guestbook
        self.old.use_cache(self.cache)
        for site in (guestbook.west, guestbook.east):
            self.old.must("upgrade", site.name)
        guestbook.wait_for_new_copy(guestbook.west)  # a member that is too old sends and gets none
        guestbook.wait_until_protected(guestbook.east)

    def lose_the_site(self, writes: Sequence[Write]) -> None:
        """Cut the power of `east`, and require that `west` continues from its copy."""
        guestbook, east, west = self.guestbook, self.guestbook.east, self.guestbook.west
        guestbook.wait_for_fence(east)
        predicted = guestbook.summary()
        for node in east.get("nodes")["items"]:
            self.old.must("machines", "kill", east.name, node["metadata"]["name"])
        wait_until(lambda: writes[-1].address == west.address, "the standby accepts writes")

        last = [write for write in writes if write.address == east.address][-1]
        first = next(write for write in writes if write.address == west.address)
        seconds = first.acknowledged - last.acknowledged
        print(f"served again after {seconds:.0f} s, at a load of {os.getloadavg()[0]:.0f}\n{guestbook.data()}")
        assert "copyTime" in guestbook.data()["restored"]
        assert_no_more_lost_than_stated(predicted, guestbook.summary(), list(writes), guestbook.names(west))


@contextlib.contextmanager
def created_by(
    commit: str, operator: Operator, folder: pathlib.Path, session: Any, replacements: Mapping[str, str] | None = None
) -> Iterator[Upgrade]:
    """Create the clusters with a release, whose commands the guestbook's terminal then runs."""
    programs, name = programs_of(commit, folder), f"from-{commit[:4]}"
    old = OldCluster(pathlib.Path(f"{operator.home}-{name}"), operator.kubectl_binary)
    old.use_cache((operator.home / "cache").resolve().with_name(f"cache-{commit}"))
    replacements = {**(replacements or {}), **IN_PARALLEL}
    try:
        with (
            tutorial(old, folder, name, replacements, layer=WITH_REDIS_AND_CURL, programs=programs) as guestbook,
            described_on_failure(guestbook, session),
        ):
            yield Upgrade(guestbook, old, operator.home / "cache")
    finally:
        shutil.rmtree(old.home)
