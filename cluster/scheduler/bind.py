"""
Bind a Pod to the Node that the scheduling cycle selected.

This is the only client code that sets `spec.nodeName`. It creates a Binding rather than patching the Pod, so the API
server resolves a race between two schedulers: the second gets a 409.
"""

from cluster.api import resources
from cluster.client.rest import ApiClient
from cluster.scheduler.pod_info import PodInfo


async def bind_pod(client: ApiClient, pod: PodInfo, node_name: str) -> None:
    """
    Assign a Pod to a Node by creating its Binding.

    Args:
        client: Needs permission to `create` `pods/binding`.
        pod: Its UID guards against a Pod that was recreated with the same name.
        node_name: `metadata.name` of the Node. Its existence is not checked.

    Raises:
        Conflict: The Pod is already bound or has another UID. Drop it; the watch delivers its state.
        NotFound: The Pod was deleted. Drop it.
        ServiceUnavailable: The outcome is unknown. Retry later; a second binding is rejected.
    """
    binding = {
        "apiVersion": "v1",
        "kind": "Binding",
        "metadata": {"namespace": pod.key.namespace, "name": pod.key.name, "uid": pod.uid},
        "target": {"apiVersion": "v1", "kind": "Node", "name": node_name},
    }
    await client.create(resources.PODS, binding, namespace=pod.key.namespace, subresource="binding", name=pod.key.name)
