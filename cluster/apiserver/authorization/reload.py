"""
Builds the authorizer chain from the flags or `--authorization-config`, and reloads it when that file changes.

The webhook code is imported only if webhooks are configured.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from cluster.apiserver.authorization.abac import load_abac_policies
from cluster.apiserver.authorization.authorizer import (
    UnionAuthorizer,
    UserAuthorizer,
    build_authorizer,
)
from cluster.apiserver.authorization.node import PodsOn
from cluster.apiserver.configuration.file_reload import FileChanges
from cluster.apiserver.flags.access_options import AccessOptions
from cluster.apiserver.flags.options import Options
from cluster.apiserver.requests import ObjectReader

if TYPE_CHECKING:
    from cluster.apiserver.authorization.configuration import AuthorizerSettings
    from cluster.apiserver.authorization.webhook import AccessWebhook


class AuthorizerSources:
    def __init__(
        self, options: Options, reader: ObjectReader, first: UserAuthorizer | None = None, pods_on: PodsOn | None = None
    ) -> None:
        """Raises OSError or ValueError for invalid files or flags."""
        self._options = options
        path = options.authorization_policy_file
        self._policies = load_abac_policies(Path(path)) if path else []
        if options.access.authorization_config:
            kinds, webhooks = self._read_config()
        else:
            kinds = list(options.authorization_mode)
            webhooks = [_webhook_of_flags(options.access)] if "Webhook" in kinds else []
        self._kinds = kinds
        self._webhooks = list(webhooks)
        """All webhooks created so far, to be closed at shutdown."""
        self.chain: UnionAuthorizer = build_authorizer(
            kinds, reader, abac_policies=self._policies, webhooks=webhooks, first=first, pods_on=pods_on
        )

    def _read_config(self) -> "tuple[list[str], list[AccessWebhook]]":
        from cluster.apiserver.authorization import configuration

        settings = configuration.load(self._options.access.authorization_config)
        return [authorizer.kind for authorizer in settings], _webhooks_of(settings)

    def watch_file(self, files: FileChanges) -> None:
        """Reload the webhooks and the order when the file changes. As upstream, the other authorizers cannot change."""
        path = self._options.access.authorization_config

        def reload() -> None:
            kinds, webhooks = self._read_config()
            before = sorted(set(self._kinds) - {"Webhook"})
            if sorted(set(kinds) - {"Webhook"}) != before:
                raise ValueError(f"authorizers other than webhooks must stay {before}; restart to change them")
            self._kinds = kinds
            self._webhooks += webhooks
            self.chain.rearrange(kinds, webhooks)

        files.on_change("the authorization configuration", [path], reload)

    async def close(self) -> None:
        for webhook in self._webhooks:
            await webhook.close()


def _webhook_of_flags(access: AccessOptions) -> "AccessWebhook":
    from cluster.apiserver.authorization.webhook import AccessWebhook, AccessWebhookSettings
    from cluster.apiserver.webhooks import kubeconfig

    flags = access.authorization_webhook
    if not flags.config_file:
        raise ValueError(
            "authorization-mode Webhook's authorization config file not passed; set --authorization-webhook-config-file"
        )
    client = kubeconfig.KubeconfigWebhook(kubeconfig.load_config(flags.config_file))
    return AccessWebhook(client, AccessWebhookSettings(flags.version, flags.allowed_ttl, flags.denied_ttl))


def _webhooks_of(settings: "Sequence[AuthorizerSettings]") -> "list[AccessWebhook]":
    webhooks = []
    for authorizer in settings:
        if authorizer.webhook is not None:
            from cluster.apiserver.authorization import webhook as access_review
            from cluster.apiserver.webhooks import kubeconfig

            config = kubeconfig.load_config(authorizer.webhook.kubeconfig)
            client = kubeconfig.KubeconfigWebhook(config, timeout=authorizer.webhook.timeout)
            webhooks.append(access_review.AccessWebhook(client, authorizer.webhook.review))
    return webhooks
