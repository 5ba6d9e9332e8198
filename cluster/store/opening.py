"""Open the storage backend that --etcd-servers specifies."""

from collections.abc import Sequence

from cluster import text_file
from cluster.store.backend import Backend
from cluster.store.embedded.address import SCHEME, parse_address

SERVERS_VARIABLE = "ETCD_SERVERS"


def read_servers_file(path: str) -> tuple[str, ...]:
    """
    Read the etcd endpoints from a systemd EnvironmentFile with the line ETCD_SERVERS=https://HOST:2379,…

    Raises OSError if the file cannot be read, and ValueError if it lists no endpoints.
    """
    for line in text_file.read(path).split("\n"):
        name, _, value = line.partition("=")
        if name.strip() == SERVERS_VARIABLE and (
            servers := tuple(server for server in value.strip().split(",") if server)
        ):
            return servers
    raise ValueError(f"{path} has no line {SERVERS_VARIABLE}=https://HOST:2379,…")


def open_backend(servers: Sequence[str], *, ca_file: str = "", cert_file: str = "", key_file: str = "") -> Backend:
    """
    Open etcd or the embedded store, importing only the libraries that the chosen backend needs.

    `ca_file`, `cert_file` and `key_file` configure TLS for etcd; if empty, connections are plaintext. Raises ValueError
    if there is no server, an address is invalid, or the embedded store's file is unusable.
    """
    if any(server.startswith(SCHEME) for server in servers):
        if len(servers) > 1:
            raise ValueError(f"--etcd-servers={','.join(servers)}: an embedded store must be the only entry")
        from cluster.store.embedded.store import EmbeddedStore

        return EmbeddedStore(parse_address(servers[0]))
    from cluster.store.etcd_client import EtcdClient, EtcdTLS

    return EtcdClient(servers, EtcdTLS(ca_file, cert_file, key_file))
