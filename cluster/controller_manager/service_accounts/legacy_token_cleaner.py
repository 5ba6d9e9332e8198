"""
Invalidate and later delete unused, automatically generated legacy ServiceAccount tokens.

Manually created tokens are kept. `verdict` is pure.
Source: kube-controller-manager, pkg/controller/serviceaccount/legacy_serviceaccount_token_cleaner.go.
"""

import asyncio
import datetime
import enum
import logging

from cluster.api import resources
from cluster.api.pod_references import references_of
from cluster.clock import utc_now
from cluster.controller_manager.context import Context
from cluster.controller_manager.service_accounts.tokens import ACCOUNT, ACCOUNT_UID, SECRET_TYPE
from cluster.machinery.objects import Key, Object, key_of
from cluster.machinery.status_errors import ApiError, Conflict, NotFound
from cluster.machinery.timestamps import parse_time
from cluster.pki.legacy_tokens import INVALID_SINCE, LAST_USED, TRACKING, is_day

log = logging.getLogger(__name__)

PERIOD = 86400.0  # seconds


class Verdict(enum.Enum):
    KEEP = enum.auto()
    REFUSE = enum.auto()
    """Label the Secret as invalid. An administrator can remove the label to restore the token."""
    DELETE = enum.auto()


def verdict(secret: Object, account: Object | None, oldest: datetime.datetime, *, used_by_pods: bool) -> Verdict:
    """Decide what to do with a token. Tokens created or used since `oldest` are kept."""
    metadata = secret["metadata"]
    labels = metadata.get("labels") or {}
    last_used, refused_since = labels.get(LAST_USED), labels.get(INVALID_SINCE)
    of_account = account is not None and any(
        reference.get("name") == metadata["name"] for reference in account.get("secrets") or ()
    )
    if (
        metadata.get("deletionTimestamp")
        or parse_time(metadata["creationTimestamp"]) >= oldest
        or (last_used is not None and (not is_day(last_used) or last_used >= str(oldest.date())))
        or not of_account
        or used_by_pods
    ):
        return Verdict.KEEP
    if not is_day(refused_since):
        return Verdict.REFUSE
    return Verdict.KEEP if refused_since >= str(oldest.date()) else Verdict.DELETE


class LegacyTokenCleaner:
    def __init__(self, context: Context) -> None:
        self._client = context.client
        self._period = datetime.timedelta(seconds=context.settings.unused_token_period)
        self._secrets = context.informers.of(resources.SECRETS, field_selector=f"type={SECRET_TYPE}")
        self._accounts = context.informers.of(resources.SERVICE_ACCOUNTS)
        self._pods = context.informers.of(resources.PODS)

    async def run(self) -> None:
        while True:
            try:
                await self.clean(utc_now())
            except ApiError as error:
                log.warning("cannot clean up legacy ServiceAccount tokens, retrying in a day: %s", error)
            await asyncio.sleep(PERIOD)

    async def clean(self, now: datetime.datetime) -> None:
        """Run one cleanup pass. Raises ApiError if the token tracking ConfigMap cannot be read."""
        tracking = await self._client.get(resources.CONFIG_MAPS, TRACKING, namespace="kube-system")
        since = (tracking.get("data") or {}).get("since")
        if not is_day(since):
            log.warning("ConfigMap %s has no valid date", TRACKING)
            return
        first_whole_day = datetime.datetime.fromisoformat(f"{since}T00:00:00+00:00") + datetime.timedelta(days=1)
        if now < first_whole_day + self._period:
            return
        mounted = {name for pod in self._pods.list() for name in references_of(pod).names("secrets")}
        for secret in self._secrets.list():
            if secret.get("type") == SECRET_TYPE:
                account, used = self._account_of(secret), tuple(key_of(secret)) in mounted
                decided = verdict(secret, account, now - self._period, used_by_pods=used)
                await self._apply(decided, secret, str(now.date()))

    def _account_of(self, secret: Object) -> Object | None:
        annotations = secret["metadata"].get("annotations") or {}
        account = self._accounts.get(Key(secret["metadata"]["namespace"], annotations.get(ACCOUNT) or ""))
        if account is None or annotations.get(ACCOUNT_UID) not in (None, "", account["metadata"]["uid"]):
            return None
        return account

    async def _apply(self, decided: Verdict, secret: Object, today: str) -> None:
        metadata = secret["metadata"]
        namespace, name = key = key_of(secret)
        try:
            if decided is Verdict.REFUSE:
                log.info("invalidating the unused ServiceAccount token in secret %s", key)
                patch = {"metadata": {"uid": metadata["uid"], "labels": {INVALID_SINCE: today}}}
                await self._client.patch(resources.SECRETS, name, patch, namespace=namespace)
            if decided is Verdict.DELETE:
                log.info("deleting the invalidated ServiceAccount token in secret %s", key)
                options = {"preconditions": {"resourceVersion": metadata["resourceVersion"]}}
                await self._client.delete(resources.SECRETS, name, namespace=namespace, options=options)
        except (NotFound, Conflict):
            return
        except ApiError as error:
            log.warning("secret %s could not be cleaned: %s", key, error)
