"""Nodes and Pods for the tests that predict scheduling."""

HOST, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


def node(name, *, ready=True, cpu="4", zone="one", **spec):
    conditions = [{"type": "Ready", "status": "True" if ready else "Unknown"}]
    return {
        "metadata": {"name": name, "labels": {HOST: name, ZONE: zone}},
        "spec": spec,
        "status": {"conditions": conditions, "allocatable": {"cpu": cpu, "memory": "8Gi", "pods": "110"}},
    }


def pod(name, *claims, apart=(), near=(), cpu="0", **spec):
    def terms(apps):
        return {REQUIRED: [{"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": app}}} for app in apps]}

    return {
        "metadata": {"name": name, "namespace": "shop", "uid": name, "labels": {"app": name.partition("-")[0]}},
        "spec": {
            "containers": [{"name": "main", "image": "main", "resources": {"requests": {"cpu": cpu}}}],
            "volumes": [{"name": claim, "persistentVolumeClaim": {"claimName": claim}} for claim in claims],
            "affinity": {"podAntiAffinity": terms(apart), "podAffinity": terms(near)},
            **spec,
        },
    }
