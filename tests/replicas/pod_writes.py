"""What the API server does for Pods and a fake member lacks: admission, and bindings."""

from types import SimpleNamespace

from cluster.api.resources import PODS
from cluster.apiserver.admission.limit_ranger import LimitRanger
from cluster.apiserver.admission.node_defaults import DefaultTolerationSeconds
from cluster.apiserver.admission.plugin import PluginContext
from cluster.apiserver.admission.priority import Priority
from cluster.apiserver.admission.runtime_class import RuntimeClass
from cluster.apiserver.requests import CREATE, AdmissionRequest
from cluster.machinery.objects import Object, is_being_deleted, key_of
from cluster.machinery.status_errors import Conflict
from tests.fakes.fake_member import FakeMember
from tests.federations.simulated.data_objects import conditions_with


async def admit(member: FakeMember, namespace: str, pod: Object) -> Object:
    reader = SimpleNamespace(get=lambda kind, namespace, name: member.get(kind, name, namespace), list=member.objects)
    request = AdmissionRequest(
        operation=CREATE, resource=PODS, subresource="", namespace=namespace, name="", obj=pod, old=None, user=None
    )
    for plugin in (LimitRanger, Priority, DefaultTolerationSeconds, RuntimeClass):
        await plugin(PluginContext(reader, None)).mutate(request)
    return pod


def bind(member: FakeMember, binding: Object) -> None:
    namespace, name = key_of(binding)
    pod = member.get(PODS, name, namespace)
    is_same = pod and pod["metadata"]["uid"] == binding["metadata"]["uid"]
    if not is_same or pod["spec"].get("nodeName") or is_being_deleted(pod):
        raise Conflict(f"pod {name} cannot be bound")
    pod["spec"]["nodeName"] = binding["target"]["name"]
    pod["status"] |= {"phase": "Pending", "conditions": conditions_with(pod, "PodScheduled", True)}
    member.api.store.put(PODS, pod)
