"""The policy of a key that reaches only the repository of one namespace. Pure."""

from cluster.data.repositories.repository import Bucket
from cluster.machinery.names import dns_label
from cluster.machinery.objects import Object
from federation.applications.command.options import rejected

_READ_SETTINGS = ("GetBucketLocation", "GetBucketVersioning", "GetLifecycleConfiguration")
_LIST = ("ListBucket", "ListBucketVersions")
_USE_OBJECTS = ("GetObject", "GetObjectVersion", "PutObject", "DeleteObject", "AbortMultipartUpload")
_DESTROY_VERSIONS = (
    "DeleteObjectVersion", "PutBucketVersioning", "PutLifecycleConfiguration", "PutBucketPolicy", "DeleteBucketPolicy",
    "DeleteBucket",
)  # fmt: skip


def policy_for(bucket: Bucket, namespace: str, *, is_minio: bool = False) -> Object:
    """
    Return the policy. Its prefix ends with a slash, so that `shop` does not match `shop-2`. Raises WrongInputError.

    MinIO lets an access key create another one with all rights of its user, unless a statement denies that. Other
    servers do not know the actions of that statement.
    """
    if problems := dns_label(namespace):
        raise rejected(f"{namespace!r} is not the name of a namespace: {problems[0]}", "Correct it.")
    _, name, prefix = bucket.parts
    if any(letter in prefix for letter in "*$%") or {".", ".."} & set(prefix.split("/")):
        raise rejected(f"a policy cannot name the prefix {prefix!r}", "Use a URL without *, $, % and dot segments.")
    arn, own = f"arn:aws:s3:::{name}", f"{prefix}{namespace}/*"
    statements = [
        _statement("Allow", _READ_SETTINGS, arn),
        _statement("Allow", _LIST, arn) | {"Condition": {"StringLike": {"s3:prefix": [own]}}},
        _statement("Allow", _USE_OBJECTS, f"{arn}/{own}"),
        _statement("Deny", _DESTROY_VERSIONS, arn, f"{arn}/*"),
        *([{"Effect": "Deny", "Action": ["admin:*"]}] if is_minio else []),
    ]
    return {"Version": "2012-10-17", "Statement": statements}


def _statement(effect: str, actions: tuple[str, ...], *resources: str) -> Object:
    return {"Effect": effect, "Action": [f"s3:{action}" for action in actions], "Resource": list(resources)}
