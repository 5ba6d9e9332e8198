"""The load balancer and the ingress controller of a site: which Pods a request from outside can reach."""

from cluster.api.resources import PODS, SERVICES, named
from cluster.machinery.objects import Object, is_ready, labels_of
from tests.fakes.fake_member import FakeMember
from tests.federations.simulated.data_objects import is_deleted

INGRESSES = named("ingresses.networking.k8s.io")
HTTP_PORT = 80


def backends(member: FakeMember, namespace: str) -> dict[str, str]:
    """Return the Service for each path of the Ingresses. All have the same host."""
    rules = (rule for ingress in member.objects(INGRESSES, namespace) for rule in ingress["spec"]["rules"])
    return {path["path"]: path["backend"]["service"]["name"] for rule in rules for path in rule["http"]["paths"]}


def service_at(member: FakeMember, namespace: str, port: int, path: str) -> Object | None:
    """Return the Service to which the longest prefix of the path leads, or the LoadBalancer with another port."""
    if port != HTTP_PORT:
        balanced = (each for each in member.objects(SERVICES, namespace) if each["spec"]["type"] == "LoadBalancer")
        return next((each for each in balanced if each["spec"]["ports"][0]["port"] == port), None)
    services = backends(member, namespace)
    prefixes = [prefix for prefix in services if f"{path}/".startswith(f"{prefix.rstrip('/')}/")]
    return member.get(SERVICES, services[max(prefixes, key=len)], namespace) if prefixes else None


def endpoints(member: FakeMember, service: Object) -> set[str]:
    """Return the UIDs of the Service's Pods that the API server lists as ready."""
    pods = member.objects(PODS, service["metadata"]["namespace"])
    selected = (pod for pod in pods if service["spec"]["selector"].items() <= labels_of(pod).items())
    return {pod["metadata"]["uid"] for pod in selected if is_ready(pod) and not is_deleted(pod)}
