"""A fake of the kubelets' volume API, without real disks."""

from collections.abc import Mapping

import orjson

from cluster.machinery.status_errors import ApiError, ServiceUnavailable

DIRECTORY = "/var/lib/hanse/volumes"


class NodeDisks:
    def __init__(self) -> None:
        self.size = 100 * 2**30
        """Bytes of each Node's disk."""
        self.free: int | None = None
        """Overrides of the free bytes that Nodes report. Negative if other files use the reserve."""
        self.volumes: dict[str, dict[str, int]] = {}
        """Allocated bytes by Node and volume."""
        self.images: set[str] = set()
        """Volumes that were requested as images."""
        self.used: set[str] = set()
        """Volumes that Pods have mounted."""
        self.copied: dict[str, str] = {}
        """The source of each copied volume or snapshot."""
        self.expected: dict[str, dict[str, dict[str, str]]] = {}
        """The volumes that each Node should have."""
        self.resizes_online = True
        self.has_quotas = False
        """Whether size limits are enforced for directories."""
        self.silent: set[str] = set()
        """Nodes that do not respond."""

    def answer(self, method: str, path: str, params: Mapping[str, str], body: bytes) -> bytes:
        node, _, _, _, *volume = path.removeprefix("/api/v1/nodes/").split("/")
        if node in self.silent:
            raise ServiceUnavailable(f"no answer from {node}")
        existing = self.volumes.setdefault(node, {})
        free = self.size - sum(existing.values())
        if not volume:
            if method == "PUT":
                self.expected[node] = orjson.loads(body)
            message = free if self.free is None else self.free
            return orjson.dumps({"capacity": self.size, "available": message, "volumes": existing})
        [name] = volume
        if method == "DELETE":
            existing.pop(name, None)
            return b"{}"
        if source := params.get("from"):
            return self._copy(existing, name, source, params)
        size = int(params["bytes"])
        if params.get("existing") == "yes" and name not in existing:
            raise ApiError(f"{name} does not exist, and an empty volume must not take its place", code=500)
        if name in self.used and name in self.images and not self.resizes_online:
            raise ApiError("this host cannot resize a mounted file system", code=409)
        if size > existing.get(name, 0) + free:
            raise ApiError(f"{size} bytes are wanted and {free} are free", code=507)
        as_image = params.get("backing") == "image"
        if as_image != (name in self.images) and name in existing:
            raise AssertionError(f"{name} was an image, or was none")
        if as_image:
            self.images.add(name)
        existing[name] = max(size, existing.get(name, 0))
        path = f"{DIRECTORY}/{name}" + ("/disk.img" if as_image else "")
        return orjson.dumps({"path": path, "limited": as_image or self.has_quotas})

    def _copy(self, existing: dict[str, int], name: str, source: str, params: Mapping[str, str]) -> bytes:
        """Start a copy, which completes on the next request."""
        if name not in existing:
            if source not in existing:
                raise ApiError(f"there is no volume {source} on this node", code=404)
            if source in self.used and params.get("live") != "yes":
                raise ApiError(f"a pod of this node uses volume {source}", code=409)
            existing[name], self.copied[name] = int(params["bytes"]), source
            return orjson.dumps({"path": None, "from": source})
        return orjson.dumps({"path": f"{DIRECTORY}/{name}", "from": source})
