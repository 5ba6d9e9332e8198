"""
Builds the external token authenticators (OIDC issuers and a webhook) from the flags.

Authenticators that are not configured are not imported.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from cluster import text_file
from cluster.apiserver.authentication.authenticator import AuthenticatedToken, Authenticator, TokenSource
from cluster.apiserver.configuration.file_reload import FileChanges
from cluster.apiserver.flags.access_options import OidcFlags
from cluster.apiserver.flags.options import Options
from cluster.apiserver.requests import UserInfo

if TYPE_CHECKING:
    from cluster.apiserver.authentication.oidc.authenticator import JwtAuthenticator
    from cluster.apiserver.authentication.oidc.configuration import AuthenticationSettings
    from cluster.apiserver.authentication.webhook import TokenWebhook


class TokenSources:
    def __init__(self, options: Options) -> None:
        """Raises OSError or ValueError for invalid files or flags."""
        self._options = options
        self.settings = _settings(options)
        self.sources: list[TokenSource] = []
        self.issuers: JwtAuthenticator | None = None
        self.webhook: TokenWebhook | None = None
        if self.settings is not None:
            from cluster.apiserver.authentication.oidc import authenticator

            self.issuers = authenticator.JwtAuthenticator(self.settings.issuers)
            self.sources.append(self._authenticate_by_issuer)
        if options.access.token_webhook.config_file:
            from cluster.apiserver.authentication import webhook as token_review
            from cluster.apiserver.webhooks import kubeconfig

            flags = options.access.token_webhook
            self.webhook = webhook = token_review.TokenWebhook(
                kubeconfig.KubeconfigWebhook(kubeconfig.load_config(flags.config_file)),
                version=flags.version,
                ttl=flags.allowed_ttl,
                own_audiences=options.api_audiences,
            )

            async def by_webhook(token: str, audiences: Sequence[str]) -> AuthenticatedToken | None:
                authenticated = await webhook.authenticate(token, audiences)
                return (
                    AuthenticatedToken(authenticated.user, authenticated.audiences)
                    if authenticated is not None
                    else None
                )

            self.sources.append(by_webhook)

    def cached_user(self, digest: bytes) -> UserInfo | None:
        """Return the user of a request whose token has this SHA-256, if an authenticator has a valid cached result."""
        if self.issuers is not None and (user := self.issuers.cached_user(digest)) is not None:
            return user
        return self.webhook.cached_user(digest) if self.webhook is not None else None

    async def _authenticate_by_issuer(self, token: str, audiences: Sequence[str]) -> AuthenticatedToken | None:
        assert self.issuers is not None  # noqa: S101 - registered only if there are issuers
        user = await self.issuers.authenticate(token)
        if user is None:
            return None
        # The issuer's audience has been verified, so the token is valid for the apiserver's audiences.
        own = tuple(audience for audience in audiences if audience in self._options.api_audiences)
        return AuthenticatedToken(user, own) if own or not audiences else None

    def watch_file(self, files: FileChanges, authenticator: Authenticator) -> None:
        """Reload the authentication configuration when it changes. An invalid file is ignored."""

        def reload() -> None:
            settings = _settings(self._options)
            assert settings is not None  # noqa: S101 - there is a file
            assert self.issuers is not None  # noqa: S101 - there is a file
            self.issuers.use(settings.issuers)
            paths, everywhere = anonymous(self._options, settings)
            authenticator.use_anonymous(paths, everywhere=everywhere)

        path = self._options.access.authentication_config
        files.on_change("the authentication configuration", [path], reload)

    async def close(self) -> None:
        if self.webhook is not None:
            await self.webhook.close()


def anonymous(options: Options, settings: "AuthenticationSettings | None") -> tuple[tuple[str, ...], bool]:
    """Return (paths that allow anonymous requests, whether all do). Raises ValueError if both flag and file set it."""
    health = ("/readyz",) if options.anonymous_readyz else ()
    if settings is None or settings.anonymous is None:
        return health, bool(options.anonymous_auth)
    if options.anonymous_auth is not None:
        raise ValueError(
            "--anonymous-auth flag cannot be set when anonymous field is configured in authentication configuration"
            " file"
        )
    chosen = settings.anonymous
    return (*chosen.paths, *health), chosen.enabled and not chosen.paths


def _settings(options: Options) -> "AuthenticationSettings | None":
    """Return the authentication settings, or None if neither a configuration file nor OIDC flags are given."""
    access = options.access
    if not access.authentication_config and access.oidc == OidcFlags():
        return None
    from cluster.apiserver.authentication.oidc import configuration  # imported only if OIDC is configured

    if access.authentication_config:
        return configuration.load(access.authentication_config, options.service_account_issuer)
    authority = text_file.read(access.oidc.ca_file) if access.oidc.ca_file else ""
    return configuration.from_flags(access.oidc, authority, options.service_account_issuer)
