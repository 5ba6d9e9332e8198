"""Small clusters of local machines for long tests, and images for them."""

import contextlib
import tempfile
from collections.abc import Iterator, Sequence

from tests.fakes.oci_images import layer_archive
from tests.machines.conftest import KEEP, NAME, Operator
from tests.package_layers import Layer, layer_file


@contextlib.contextmanager
def small_cluster(operator: Operator, machines: int) -> Iterator[None]:
    """Create a cluster whose first machine is the only master. With HANSE_TEST_KEEP, reuse it and keep it."""
    if not KEEP:
        operator.provision("destroy", NAME, "--purge")
    try:
        done = operator.provision("cluster", NAME, f"--nodes={machines}", "--masters=1", "--etcd=1", timeout=1800)
        assert done.code == 0, f"provision cluster ended with {done.code}:\n{done.err}\n{done.out}"
        yield
    finally:
        if not KEEP:
            operator.provision("destroy", NAME, "--purge")


def load_image(cluster: Operator, name: str, layers: Sequence[Layer], *, path: str, into: str = NAME) -> None:
    """Build an image and put it on every node of the cluster `into`. `path` is its $PATH."""
    cache = cluster.home / "cache"
    contents = [layer_file(cache, layer).read_bytes() for layer in layers]
    with tempfile.NamedTemporaryFile(dir=cache, suffix=".tar") as archive:
        archive.write(layer_archive(name, *contents, path=path))
        archive.flush()
        done = cluster.provision("images", "load", into, archive.name, timeout=1800)
    assert done.code == 0, done.err + done.out
