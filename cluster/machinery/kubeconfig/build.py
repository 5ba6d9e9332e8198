"""Build a kubeconfig."""

from cluster.machinery.objects import Object


def kubeconfig_of(name: str, cluster: Object, login: Object, *, user: str = "", **context: str) -> Object:
    """Return a kubeconfig with one cluster, user and context. All have this name, unless `user` is given."""
    return {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": name, "cluster": cluster}],
        "users": [{"name": user or name, "user": login}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": user or name, **context}}],
        "current-context": name,
    }
