"""
Populate kubernetes.io/service-account-token Secrets, and delete them with their ServiceAccount.

These Secrets hold a token, the CA and the namespace, for clients that cannot use TokenRequest, such as CI systems and
Argo CD. Source: kube-controller-manager, pkg/controller/serviceaccount/tokens_controller.go.
"""

import base64

from cluster.api import resources
from cluster.client.controller import Controller
from cluster.client.rest import delete_by_uid
from cluster.controller_manager.context import Context
from cluster.machinery.objects import Key, Object, copy_object, key_of
from cluster.machinery.status_errors import Conflict, NotFound
from cluster.pki.legacy_tokens import LegacyTokenSigner

SECRET_TYPE = "kubernetes.io/service-account-token"  # noqa: S105 - a type's name
ACCOUNT = "kubernetes.io/service-account.name"
ACCOUNT_UID = "kubernetes.io/service-account.uid"


def is_token_secret(secret: Object) -> bool:
    return bool(secret.get("type") == SECRET_TYPE)


def _base64(text: str | bytes) -> str:
    return base64.b64encode(text.encode() if isinstance(text, str) else text).decode()


class ServiceAccountTokenController:
    """The token controller. Raises OSError or ValueError if the signing key or the CA cannot be read."""

    def __init__(self, context: Context) -> None:
        self._client = context.client
        key_file = context.settings.service_account_key_file
        assert key_file is not None  # noqa: S101 - the catalogue leaves the controller out without one
        self._signer = LegacyTokenSigner(key_file.read_bytes())
        self._root_ca_file = context.settings.root_ca_file
        self._secrets = context.informers.of(resources.SECRETS, field_selector=f"type={SECRET_TYPE}")
        self._accounts = context.informers.of(resources.SERVICE_ACCOUNTS)
        self.controller = Controller("serviceaccount-token", self.reconcile, workers=5)
        self._secrets.add_handler(self._secret_changed, lambda _, new: self._secret_changed(new), self._secret_deleted)
        self._accounts.add_handler(on_delete=self._account_deleted)

    async def run(self) -> None:
        await self.controller.run()

    def _secret_changed(self, secret: Object) -> None:
        if is_token_secret(secret):
            self.controller.enqueue(secret)

    _secret_deleted = _secret_changed

    def _account_deleted(self, account: Object) -> None:
        namespace, name = key_of(account)
        for secret in self._secrets.list(namespace):
            if is_token_secret(secret) and (secret["metadata"].get("annotations") or {}).get(ACCOUNT) == name:
                self.controller.enqueue(secret)

    async def reconcile(self, key: Key) -> None:
        secret = self._secrets.get(key)
        if secret is None:
            await self._forget(key)
            return
        if not is_token_secret(secret) or secret["metadata"].get("deletionTimestamp"):
            return
        annotations = secret["metadata"].get("annotations") or {}
        account = await self._account_of(key.namespace, annotations.get(ACCOUNT) or "", annotations.get(ACCOUNT_UID))
        try:
            if account is None:
                await delete_by_uid(self._client, resources.SECRETS, secret)
                return
            wanted = self._populated_secret(secret, account)
            if wanted != secret:
                await self._client.update(resources.SECRETS, wanted)
        except (NotFound, Conflict):
            return  # the watch will deliver the current state

    async def _account_of(self, namespace: str, name: str, uid: str | None) -> Object | None:
        """Return the Secret's ServiceAccount. A cache miss is confirmed live, because it causes a deletion."""
        account = self._accounts.get(Key(namespace, name))
        if account is None or uid not in (None, account["metadata"]["uid"]):
            try:
                account = await self._client.get(resources.SERVICE_ACCOUNTS, name, namespace=namespace)
            except NotFound:
                return None
        return account if uid in (None, account["metadata"]["uid"]) else None

    def _populated_secret(self, secret: Object, account: Object) -> Object:
        """Return the Secret with missing fields filled in and the CA updated."""
        data = dict(secret.get("data") or {})
        if self._root_ca_file is not None:
            data["ca.crt"] = _base64(self._root_ca_file.read_bytes())
        data["namespace"] = data.get("namespace") or _base64(secret["metadata"]["namespace"])
        data["token"] = data.get("token") or _base64(self._signer.sign(account, secret["metadata"]["name"]))
        if data == secret.get("data"):
            return secret
        wanted = {**copy_object(secret), "data": data}
        annotations = wanted["metadata"].setdefault("annotations", {})
        annotations |= {ACCOUNT: account["metadata"]["name"], ACCOUNT_UID: account["metadata"]["uid"]}
        return wanted

    async def _forget(self, key: Key) -> None:
        """Remove references to a deleted Secret from ServiceAccounts."""
        for account in self._accounts.list(key.namespace):
            named = account.get("secrets") or []
            kept = [reference for reference in named if reference.get("name") != key.name]
            if len(kept) != len(named):
                await self._client.update(resources.SERVICE_ACCOUNTS, {**copy_object(account), "secrets": kept})
