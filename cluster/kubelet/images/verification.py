"""
Decide whether a Pod may use an image that is already on the node, or must first pull it with its own credentials.

No I/O. Source: kubernetes, pkg/kubelet/images/pullmanager.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from cluster.api.image_references import name_error, without_version

NEVER, PRELOADED, ALLOWLISTED, ALWAYS = POLICIES = (
    "NeverVerify",
    "NeverVerifyPreloadedImages",
    "NeverVerifyAllowlistedImages",
    "AlwaysVerify",
)
MAX_MATCHED_SOURCES = 100
"""Above this number of sources for one image, a Secret that only matches a recorded one is not recorded itself."""


@dataclass(frozen=True, slots=True)
class VerificationPolicy:
    """The kubelet's imagePullCredentialsVerificationPolicy and preloadedImagesVerificationAllowlist."""

    name: str = PRELOADED
    allowlist: tuple[str, ...] = ()

    def exempts(self, reference: str, *, preloaded: bool) -> bool:
        """Return whether every Pod may use the image, whatever credentials it was pulled with."""
        if self.name != ALLOWLISTED:
            return self.name == NEVER or (self.name == PRELOADED and preloaded)
        name = without_version(reference)
        return any(name.startswith(entry[:-1]) if entry.endswith("/*") else name == entry for entry in self.allowlist)


def allowlist_error(pattern: str) -> str:
    """Return why an entry of the allowlist is invalid, or an empty string."""
    name = pattern.removesuffix("/*")
    if pattern != pattern.strip():
        return "leading and trailing spaces are not allowed"
    if "*" in name:
        return "only patterns that end with '/*' can have a wildcard"
    if name != pattern:
        return "" if name else "a registry host name is required"
    return name_error(name) or ("" if name == without_version(name) else "a tag or digest is not allowed")


@dataclass(frozen=True, slots=True, order=True)
class CredentialSource:
    """The Secret or ServiceAccount that a Pod's registry credentials come from."""

    kind: str
    namespace: str
    name: str
    uid: str
    credential_hash: str = ""
    """Only for a Secret."""

    def is_same_object(self, other: "CredentialSource") -> bool:
        return (self.kind, self.namespace, self.name, self.uid) == (other.kind, other.namespace, other.name, other.uid)

    def matches(self, recorded: "CredentialSource") -> bool:
        """A Secret matches after its password was rotated, and so does a copy in another namespace."""
        same_credentials = bool(self.credential_hash) and self.credential_hash == recorded.credential_hash
        return same_credentials or self.is_same_object(recorded)


@dataclass(frozen=True, slots=True)
class PulledImage:
    """Who may use one image that the kubelet pulled. The keys are repositories, because access to them differs."""

    public: frozenset[str] = frozenset()
    """Pulled without credentials, or with those of the node."""
    sources: Mapping[str, tuple[CredentialSource, ...]] = field(default_factory=dict)
    """Empty for a repository after a pull whose credentials are unknown."""

    def with_unknown_pulls(self, repositories: Iterable[str]) -> "PulledImage":
        unknown = dict.fromkeys(set(repositories) - self.public, ())
        return replace(self, sources={**unknown, **self.sources}) if unknown else self

    def with_pull(self, repository: str, source: CredentialSource | None) -> "PulledImage":
        """Return the record after a pull with these credentials. None stands for those that every Pod has."""
        if repository in self.public:
            return self
        if source is None:
            others = {name: sources for name, sources in self.sources.items() if name != repository}
            return replace(self, public=self.public | {repository}, sources=others)
        kept = [recorded for recorded in self.sources.get(repository, ()) if not source.is_same_object(recorded)]
        return replace(self, sources={**self.sources, repository: tuple(sorted([*kept, source]))})


def matching_source(
    offered: Iterable[CredentialSource | None], recorded: Sequence[CredentialSource]
) -> CredentialSource | None:
    """Return the first of a Pod's sources that the image has been pulled with."""
    return next((source for source in offered if source and any(map(source.matches, recorded))), None)
