"""
Sends audit events to a webhook as EventLists, retrying with exponential backoff.

Source: k8s.io/apiserver, plugin/pkg/audit/webhook.
"""

from collections.abc import Sequence

from cluster.apiserver.webhooks.kubeconfig import KubeconfigWebhook, post_with_backoff

_HEAD = b'{"kind":"EventList","apiVersion":"audit.k8s.io/v1","metadata":{},"items":['


class AuditWebhook:
    def __init__(self, client: KubeconfigWebhook, *, initial_backoff: float) -> None:
        self._client = client
        self._initial_backoff = initial_backoff

    async def deliver(self, events: Sequence[bytes]) -> None:
        """Post the events. Raises WebhookError if all retries fail."""
        await post_with_backoff(self._client, _HEAD + b",".join(events) + b"]}", initial=self._initial_backoff)

    async def close(self) -> None:
        await self._client.close()
