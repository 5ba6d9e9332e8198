"""The file that `provision` writes for `host-maintenance`."""

import json
from dataclasses import dataclass

from cluster.maintenance.window import Window


@dataclass(frozen=True, kw_only=True)
class Configuration:
    host: str
    roles: list[str]
    window: Window
    api_servers: list[str]
    etcd_servers: list[str]
    hosts_without_node: list[str]

    @classmethod
    def parse(cls, text: str) -> "Configuration":
        values = json.loads(text)
        return cls(**values | {"window": Window(**values["window"])})

    @property
    def is_control_plane(self) -> bool:
        return "control_plane" in self.roles or "etcd" in self.roles
