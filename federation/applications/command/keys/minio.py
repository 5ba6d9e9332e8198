"""
Asks MinIO for an access key that has a policy and never expires.

Any user of MinIO may create such keys for itself. See federation/decisions/0054-bucket-keys.md.
"""

import hashlib
import json
import secrets
from dataclasses import replace
from http import HTTPStatus

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from cluster.clock import utc_now
from cluster.data.repositories.bucket import BucketError, Response, send
from cluster.data.repositories.presigning import signed_headers
from cluster.data.repositories.repository import KEY_ID, SECRET_KEY, Bucket
from federation.applications.command.keys.holders import issued_prefix, key_id_of
from federation.applications.command.keys.policy import policy_for
from federation.applications.command.keys.servers import MINIO_API, minio_code

_PBKDF2_WITH_AES_GCM, _ITERATIONS, _LAST_FRAGMENT = b"\x02", 8192, b"\x80"


async def can_issue(bucket: Bucket, namespace: str) -> bool:
    """Ask for a key whose ID is too short, which MinIO rejects after it checks the permission. Raises BucketError."""
    return minio_code(await _add_key(bucket, namespace, "x", secrets.token_hex(20))) == "XMinioAdminInvalidAccessKey"


async def issue(bucket: Bucket, namespace: str) -> Bucket:
    """Return the bucket with a new key, which reaches only the namespace's repository. Raises BucketError."""
    # MinIO accepts at most 20 and 40 characters.
    key_id, secret = issued_prefix(key_id_of(bucket.variables)) + secrets.token_hex(4), secrets.token_hex(20)
    if (response := await _add_key(bucket, namespace, key_id, secret)).status != HTTPStatus.OK:
        answer = f"HTTP status {response.status} {minio_code(response)}".strip()
        raise BucketError(f"MinIO answered the request for a key with {answer}", response.status)
    return replace(bucket, variables={**bucket.variables, KEY_ID: key_id, SECRET_KEY: secret})


async def _add_key(bucket: Bucket, namespace: str, key_id: str, secret: str) -> Response:
    request = {
        "accessKey": key_id,
        "secretKey": secret,
        "description": f"Hanse: the backups of namespace {namespace}",
        "policy": policy_for(bucket, namespace, is_minio=True),
    }
    url = f"{bucket.parts[0]}/{MINIO_API}/add-service-account"
    body = _encrypted(json.dumps(request).encode(), bucket.variables[SECRET_KEY])
    return await send("PUT", url, bucket.ca, body, signed_headers(bucket, "PUT", url, body, utc_now()))


def _encrypted(content: bytes, password: str) -> bytes:
    """Encrypt up to 16 KiB as the API requires. Fragment 0 is empty, and its tag authenticates fragment 1."""
    salt, nonce = secrets.token_bytes(32), secrets.token_bytes(8)
    cipher = AESGCM(hashlib.pbkdf2_hmac("sha256", password.encode(), salt, _ITERATIONS))
    first, second = (nonce + number.to_bytes(4, "little") for number in range(2))
    tag = cipher.encrypt(first, b"", None)
    return salt + _PBKDF2_WITH_AES_GCM + nonce + cipher.encrypt(second, content, _LAST_FRAGMENT + tag)
