"""
The images of third-party programs. All start from the same Debian layer.

To update the Python packages, edit requirements.in and run `uv pip compile requirements.in --python-version 3.13
--no-annotate --no-header --no-emit-index-url -o requirements.lock`. To update an npm package, edit its package.json and
run `npm install --package-lock-only --omit-lockfile-registry-resolved`.
"""

import dataclasses
import pathlib

from provisioner.bundle.layers import hash_of
from tests.machines.conftest import Operator
from tests.package_layers import CONDA_PREFIX, CondaForge, Debian, Layer, Npm, PyPI
from tests.soak.clusters import load_image

HERE = pathlib.Path(__file__).parent
PATH = f"/usr/bin:{CONDA_PREFIX}/bin:{CONDA_PREFIX}/lib/jvm/bin"
BASE = Debian("trixie", ("catatonit", "netbase", "python3"), 'chroot "$1" useradd --create-home --uid 1000 app')
NODE_JS = CondaForge(("nodejs=24.16.0",), keep=("bin/node", "lib/*.so*"))
_JAR_FOLDER = "lib/python3.13/site-packages/pyspark/jars"
SPARK_JARS = f"{CONDA_PREFIX}/{_JAR_FOLDER}"
JARS = ("kubernetes", "zjsonpatch", "vertx", "netty", "jackson", "snakeyaml", "slf4j-api", "log4j", "commons")
"""The fabric8 client and its dependencies, among the libraries of Spark."""


def python_packages(*names: str) -> PyPI:
    return PyPI("3.13", names, (HERE / "requirements.lock").read_text())


@dataclasses.dataclass(frozen=True)
class Image:
    program: str
    layers: tuple[Layer, ...]

    def load(self, cluster: Operator) -> str:
        """Put the image on the nodes unless they have it, and return its name."""
        layers = (BASE, *self.layers)
        name = f"hanse.local/{self.program}:{hash_of(layers, PATH)}"
        statuses = [node["status"] for node in cluster.get("nodes")["items"]]
        if not all(any(name in image["names"] for image in status.get("images", ())) for status in statuses):
            load_image(cluster, name, layers, path=PATH)
        return name


DASK = Image("dask", (python_packages("dask-kubernetes"),))
JAVA_CLIENT = Image(
    "java-client",
    (
        CondaForge(("openjdk=21.0.9",), False, ("lib/jvm/bin", "lib/jvm/conf", "lib/jvm/lib")),
        CondaForge(
            ("pyspark=4.1.2", "python=3.13"),
            False,
            tuple(f"{_JAR_FOLDER}/{prefix}-*" for prefix in JARS),
        ),
    ),
)
JAVASCRIPT_CLIENT = Image("javascript-client", (NODE_JS, Npm.locked_in(HERE / "javascript_client")))
JUPYTERHUB = Image(
    "jupyterhub",
    (
        NODE_JS,
        Npm.locked_in(HERE / "jupyterhub_proxy"),
        python_packages("jupyterhub", "jupyterhub-kubespawner", "jupyter-server"),
    ),
)
PATRONI = Image(
    "patroni", (CondaForge(("postgresql=17.10",)), python_packages("patroni[kubernetes]", "psycopg2-binary"))
)
TRAEFIK = Image("traefik", (CondaForge(("traefik=3.7.1",), keep=("bin/traefik",)),))
