"""An image of Debian's PostgreSQL, and the manifests of a database with one server."""

import pathlib

from tests.machines.conftest import KubectlUser, Operator
from tests.package_layers import Debian
from tests.soak.clusters import load_image

IMAGE = "hanse.local/postgresql:15"
PROGRAMS = "/usr/lib/postgresql/15/bin"
SHRINK = """
sed -i 's/^postgres:x:[0-9]*:[0-9]*/postgres:x:1001:1001/' "$1/etc/passwd"
cd "$1/usr/lib" && rm -rf x86_64-linux-gnu/libLLVM* llvm* postgresql/*/lib/bitcode
"""
"""Charts run PostgreSQL as UID 1001, which `initdb` needs in /etc/passwd. JIT support is removed."""
LAYER = Debian("bookworm", ("postgresql-15",), SHRINK)
WITH_REDIS_AND_CURL = Debian("bookworm", ("postgresql-15", "redis-server", "curl"), SHRINK)
PATRONI_LAYER = Debian("bookworm", ("postgresql-15", "patroni", "python3-kubernetes"), SHRINK)
SINGLE_SERVER = pathlib.Path(__file__).with_name("postgresql_single.yaml").read_text()
WITHOUT_INSTANT_COPIES = SINGLE_SERVER.replace("spec: {accessModes", "spec: {storageClassName: local, accessModes")
"""The StatefulSet `db` with the claim `data-db-0`, and its Service and Secret."""


def load_postgresql(operator: Operator, *clusters: str) -> None:
    for cluster in clusters:
        load_image(operator, IMAGE, [LAYER], path=f"{PROGRAMS}:/usr/bin:/bin", into=cluster)


def query(cluster: KubectlUser, namespace: str, sql: str) -> str:
    """Run a statement in the server of SINGLE_SERVER, and return its output."""
    return cluster.kubectl("exec", "db-0", "-n", namespace, "--", "psql", "-v", "ON_ERROR_STOP=1", "-qtAc", sql).strip()
