"""Decides which users share a budget."""

from cluster.apiserver.requests import UserInfo

_SERVICE_ACCOUNT = "system:serviceaccount:"


def tenant_of(user: UserInfo) -> str:
    """
    Return the name of the budget that a user's requests count against.

    The service accounts of a namespace share one, because its users can create any number of them. Those in kube-system
    belong to independent controllers and have one each.
    """
    if user.name.startswith(_SERVICE_ACCOUNT):
        namespace = user.name.rpartition(":")[0]
        if namespace != f"{_SERVICE_ACCOUNT}kube-system":
            return namespace
    return user.name
