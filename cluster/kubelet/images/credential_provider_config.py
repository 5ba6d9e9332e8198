"""
Load a CredentialProviderConfig, which maps registries to credential plugins, from a file or directory.

Source: k8s.io/kubernetes, pkg/credentialprovider/plugin/config.go.
"""

import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

import yaml

from cluster import text_file
from cluster.kubelet.configuration import SettingsError, seconds
from cluster.machinery.objects import Object

GROUP = "credentialprovider.kubelet.k8s.io"
VERSIONS = tuple(f"{GROUP}/{version}" for version in ("v1", "v1alpha1", "v1beta1"))
_KIND = "CredentialProviderConfig"
_SUFFIXES = (".json", ".yaml", ".yml")


@dataclass(frozen=True, slots=True)
class TokenAttributes:
    """Settings of a plugin that uses the pod's service account token."""

    audience: str
    needs_account: bool
    by_token: bool
    """Whether responses are cached per token instead of per service account."""
    required_annotations: tuple[str, ...] = ()
    optional_annotations: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class CredentialProvider:
    name: str
    program: str
    api_version: str
    images: tuple[str, ...]
    """Patterns of the images that the plugin handles."""
    cache_seconds: float
    """Cache duration for responses that specify none."""
    arguments: tuple[str, ...] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    token: TokenAttributes | None = None


def load_providers(config: str, programs: str) -> tuple[CredentialProvider, ...]:
    """
    Load and validate the providers. Blocking. Raises SettingsError.

    `config` is a file, or a directory whose files are read in name order. `programs` is the plugin directory.
    """
    if not config:
        return ()
    providers: list[CredentialProvider] = []
    for document in _documents(Path(config)):
        for entry in document.get("providers") or ():
            provider = _provider(entry, Path(programs))
            if any(provider.name == other.name for other in providers):
                raise SettingsError(f'duplicate provider name "{provider.name}" found in configuration file(s)')
            providers.append(provider)
    if not providers:
        raise SettingsError(f"{config}: providers: Required value: at least 1 item in plugins is required")
    return tuple(providers)


def _documents(path: Path) -> Iterator[Object]:
    if path.is_dir():
        files = sorted(f for f in path.iterdir() if f.suffix in _SUFFIXES and f.is_file())
        if not files:
            raise SettingsError(f'no configuration files found in directory "{path}"')
    else:
        files = [path]
    for file in files:
        try:
            document = yaml.load(text_file.read(file), Loader=getattr(yaml, "CSafeLoader", yaml.SafeLoader))  # noqa: S506
        except (OSError, ValueError, yaml.YAMLError) as error:
            raise SettingsError(f'unable to read file "{file}": {error}') from error
        if not isinstance(document, dict) or document.get("kind") != _KIND:
            raise SettingsError(f"{file} is not a {_KIND}")
        if not str(document.get("apiVersion")).startswith("kubelet.config.k8s.io/"):
            raise SettingsError(f"{file}: unexpected apiVersion: {document.get('apiVersion')}")
        yield document


def _provider(entry: Object, programs: Path) -> CredentialProvider:
    name = str(entry.get("name") or "")
    if not name or "/" in name or " " in name or name in (".", ".."):
        raise SettingsError(f'provider name "{name}" must be a file name without a path or spaces')
    program = programs / name
    if not os.access(program, os.X_OK) or not program.is_file():
        raise SettingsError(f"plugin binary executable {program} did not exist")
    if entry.get("apiVersion") not in VERSIONS:
        raise SettingsError(f"provider {name}: apiVersion must be one of {', '.join(VERSIONS)}")
    if not entry.get("matchImages"):
        raise SettingsError(f"provider {name}: at least 1 item in matchImages is required")
    if entry.get("defaultCacheDuration") is None:
        raise SettingsError(f"provider {name}: defaultCacheDuration is required")
    return CredentialProvider(
        name=name,
        program=str(program),
        api_version=entry["apiVersion"],
        images=tuple(map(str, entry["matchImages"])),
        cache_seconds=seconds(str(entry["defaultCacheDuration"])),
        arguments=tuple(map(str, entry.get("args") or ())),
        environment={str(e["name"]): str(e.get("value") or "") for e in entry.get("env") or ()},
        token=_token(name, entry),
    )


def _token(name: str, entry: Object) -> TokenAttributes | None:
    attributes = entry.get("tokenAttributes")
    if not attributes:
        return None
    prefix = f"provider {name}: tokenAttributes"
    if entry["apiVersion"] != f"{GROUP}/v1":
        raise SettingsError(f"{prefix} is only supported for {GROUP}/v1 API version")
    required = tuple(attributes.get("requiredServiceAccountAnnotationKeys") or ())
    optional = tuple(attributes.get("optionalServiceAccountAnnotationKeys") or ())
    needs = attributes.get("requireServiceAccount")
    if not attributes.get("serviceAccountTokenAudience") or needs is None:
        raise SettingsError(f"{prefix}: serviceAccountTokenAudience and requireServiceAccount are required")
    if attributes.get("cacheType") not in ("ServiceAccount", "Token"):
        raise SettingsError(f"{prefix}: cacheType must be ServiceAccount or Token")
    if required and not needs:
        raise SettingsError(f"{prefix}: required annotations need requireServiceAccount: true")
    if both := set(required) & set(optional):
        raise SettingsError(f"{prefix}: annotation keys cannot be both required and optional: {sorted(both)}")
    return TokenAttributes(
        attributes["serviceAccountTokenAudience"], bool(needs), attributes["cacheType"] == "Token", required, optional
    )
