"""
Loads `--admission-control-config-file`. Each plugin's configuration is either inline or in a separate file.

Source: k8s.io/apiserver, pkg/admission/config.go.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from cluster.machinery.config_files import ConfigReader, Fields, read, value_of
from cluster.machinery.field_errors import duplicate, required

API_VERSIONS = ("apiserver.config.k8s.io/v1",)


@dataclass(frozen=True, slots=True)
class PluginConfiguration:
    """One plugin's configuration object and the path of its file."""

    fields: Fields
    path: str

    def open(self, kind: str, api_versions: tuple[str, ...]) -> ConfigReader:
        """Return a reader for the configuration. Raises ValueError if it has the wrong kind or apiVersion."""
        actual = self.fields.get("kind"), self.fields.get("apiVersion")
        if actual[0] != kind or actual[1] not in api_versions:
            raise ValueError(
                f'{self.path}: no kind "{actual[0]}" is registered for version "{actual[1]}";'
                f" expected kind {kind}, apiVersion {api_versions[0]}"
            )
        return ConfigReader(self.path)


Configurations = Mapping[str, PluginConfiguration]
"""Plugin configurations by plugin name."""


def load(path: str) -> Configurations:
    """Load the file, or return {} if `path` is empty. Raises OSError, or ValueError listing all errors."""
    if not path:
        return {}
    document, reader = read(path, "AdmissionConfiguration", API_VERSIONS)
    reader.known(document, "", ("kind", "apiVersion", "plugins"))
    configurations: dict[str, PluginConfiguration] = {}
    for at, entry in reader.objects(document.get("plugins"), "plugins"):
        reader.known(entry, at, ("name", "path", "configuration"))
        name = reader.text(entry.get("name"), f"{at}.name")
        if not name:
            reader.errors.append(required(f"{at}.name"))
        elif name in configurations:
            reader.errors.append(duplicate(f"{at}.name", name))
        own = reader.text(entry.get("path"), f"{at}.path")
        if entry.get("configuration") is not None:
            fields = reader.fields(entry["configuration"], f"{at}.configuration")
            configurations[name] = PluginConfiguration(fields, f"{path}, {at}.configuration")
        elif own:
            # The path is relative to the admission configuration file.
            configurations[name] = _load_plugin_file(Path(path).parent / own)
    reader.finish("AdmissionConfiguration")
    return configurations


def _load_plugin_file(path: Path) -> PluginConfiguration:
    document, _ = value_of(path.read_bytes(), str(path))
    if not isinstance(document, dict):
        raise ValueError(f"{path} does not contain an object")
    return PluginConfiguration(document, str(path))
