"""Finds the Ingresses and HTTPRoutes whose requests do not reach a Pod. Pure."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

import msgspec

from cluster.api import resources
from cluster.api.gateway_api.kinds import HTTP_ROUTES
from cluster.api.ingress_classes import OLD_CLASS, is_managed_ingress
from cluster.controller_manager.endpoints.endpoint_slice import SERVICE_NAME
from cluster.controller_manager.endpoints.ingress_cleanup import INGRESSES
from cluster.controller_manager.problems.observed import Observed
from cluster.controller_manager.problems.workloads.applications import is_behind, problem_of, reported_outages
from cluster.controller_manager.problems.workloads.faults import Fault, kubectl, ref_to
from cluster.controller_manager.problems.workloads.outages import DOWN
from cluster.controller_manager.problems.workloads.owners import owners_in
from cluster.controller_manager.problems.workloads.sources import SECRETS
from cluster.data.kinds import FEDERATION, MANAGED
from cluster.ingress.denials import denied_ingresses
from cluster.machinery.objects import Key, Object, annotations_of, labels_of, name_of
from cluster.problems import Problem, Ref, Severity
from cluster.shell_quoting import shell_command
from cluster.wording import printable

CLASSES = resources.named("ingressclasses.networking.k8s.io")
KINDS = (INGRESSES, CLASSES, HTTP_ROUTES, resources.SERVICES, resources.ENDPOINT_SLICES, SECRETS)
NO_BACKEND = "RouteWithoutBackend"
_BOOKKEEPING = ("meta.helm.sh/", "kubectl.kubernetes.io/", "cert-manager.io/", FEDERATION)
_ISSUING_SECONDS = 300.0

Backend = tuple[str, int | str]
"""The name of a Service, and the number or the name of its port."""


def find_route_problems(observed: Observed) -> Iterator[Problem]:
    classes, owners = {name_of(each): each for each in observed.all(CLASSES)}, observed.shared(owners_in)
    ingresses = [each for each in observed.all(INGRESSES) if not owners.is_ignored(each)]
    for ingress in ingresses:
        about = ref_to("Ingress", ingress)
        is_managed = is_managed_ingress(ingress, classes)
        yield from _without_backend(observed, about, _backends_of_ingress(ingress, is_managed=is_managed))
        yield from _without_certificate(observed, about, ingress)
        if fault := _unserved_ingress(about, ingress, classes, is_managed=is_managed):
            yield fault.problem("RouteNotServed", about, f"{about} is not served.", grace=120, delay=300)
    for route in observed.all(HTTP_ROUTES):
        if not owners.is_ignored(route):
            about = ref_to(HTTP_ROUTES.kind, route)
            problems = list(_without_backend(observed, about, _backends_of_route(route)))
            yield from problems
            if fault := _unserved_route(about, route, ("Accepted",) if problems else ("Accepted", "ResolvedRefs")):
                yield fault.problem("RouteNotServed", about, f"{about} is not served.", grace=120, delay=300)
    yield from _denials(observed, ingresses)


def _backends_of_ingress(ingress: Object, *, is_managed: bool) -> list[Backend]:
    spec = ingress.get("spec") or {}
    paths = (path for rule in spec.get("rules") or () for path in (rule.get("http") or {}).get("paths") or ())
    services = (
        each.get("service") for each in (spec.get("defaultBackend") or {}, *(path["backend"] for path in paths))
    )
    backends = [(each["name"], each["port"].get("number") or each["port"].get("name")) for each in services if each]
    # With this port, the AWS controller takes the name for that of an action.
    return [each for each in backends if is_managed or each[1] != "use-annotation"]


def _backends_of_route(route: Object) -> list[Backend]:
    """Return those in the route's namespace. For the others, only the route's own status may be shown."""
    namespace = route["metadata"]["namespace"]
    return [
        (each["name"], each.get("port", 0))
        for rule in route["spec"].get("rules") or ()
        for each in rule.get("backendRefs") or ()
        if each.get("kind", "Service") == "Service" and each.get("namespace", namespace) == namespace
        if each.get("weight", 1) and not each.get("group")
    ]


def _without_backend(observed: Observed, about: Ref, backends: Sequence[Backend]) -> Iterator[Problem]:
    found = [_backend_problem(observed, about, each) for each in dict.fromkeys(backends)]
    problems = sorted(filter(None, found), key=lambda each: bool(each.caused_by))
    if problems:
        is_down = all(found) and not problems[0].caused_by
        yield msgspec.structs.replace(problems[0], severity=Severity.CRITICAL) if is_down else problems[0]


def _backend_problem(observed: Observed, about: Ref, backend: Backend) -> Problem | None:
    """Return None for a backend that has endpoints, or whose workload is starting or has no replicas."""
    (name, wanted), lead = backend, f"{about} has a backend that cannot answer."
    service = observed.get(resources.SERVICES, name, about.namespace)

    def problem(cause: str, text: str, remedy: str) -> Problem:
        shown = Ref("Service", about.namespace, name) if service else about
        return Fault(cause, text, remedy, kubectl("describe", shown)).problem(
            NO_BACKEND, about, lead, grace=30, delay=60
        )

    if service is None:
        return problem("MissingService", f"Service {name} does not exist.", "Create it, or correct its name.")
    spec = service["spec"]
    if spec.get("type") == "ExternalName":
        return None
    port = next((each for each in spec.get("ports") or () if wanted in (each["port"], each.get("name"))), None)
    if port is None:
        return problem("WrongPort", f"Service {name} has no port {wanted}.", "Use one of the ports of the Service.")
    ready = observed.shared(_ready_ports).get(Key(about.namespace, name))
    if ready is not None:
        text = f"The Pods of Service {name} have no port named {port.get('targetPort')}."
        is_served = (port.get("name") or "") in ready
        return None if is_served else problem("WrongPort", text, "Correct the targetPort of the Service.")
    for outage in observed.shared(reported_outages):
        if outage.reason == DOWN and is_behind(outage.workload, service):
            down, text = problem_of(outage), f"{outage.workload.about} has no ready Pod."
            fault = replace(outage.fault, cause="WorkloadDown", text=text, caused_by=outage.workload.about)
            return fault.problem(NO_BACKEND, about, lead, grace=down.grace, delay=down.delay)
    is_elsewhere = labels_of(service).get(MANAGED) == "true"  # a federation may run the workload in another cluster
    if is_elsewhere or any(is_behind(each, service) for each in observed.shared(owners_in).workloads):
        return None
    if not spec.get("selector"):
        return problem("NoEndpoints", f"Service {name} has no endpoints.", "Give it a selector or an EndpointSlice.")
    text = f"The selector of Service {name} matches no workload."
    return problem("SelectorMatchesNothing", text, "Correct the selector, or the labels of the Pods.")


def _ready_ports(observed: Observed) -> Mapping[Key, set[str]]:
    """Return the names of the ports of each Service that has a ready endpoint."""
    ports: dict[Key, set[str]] = defaultdict(set)
    for each in observed.all(resources.ENDPOINT_SLICES):
        if any(
            (endpoint.get("conditions") or {}).get("ready") is not False for endpoint in each.get("endpoints") or ()
        ):
            service = Key(each["metadata"]["namespace"], labels_of(each).get(SERVICE_NAME, ""))
            ports[service].update(port.get("name") or "" for port in each.get("ports") or ())
    return ports


def _without_certificate(observed: Observed, about: Ref, ingress: Object) -> Iterator[Problem]:
    for entry in (ingress.get("spec") or {}).get("tls") or ():
        if (name := entry.get("secretName")) and observed.get(SECRETS, name, about.namespace) is None:
            text = f"{about} has no certificate, because its Secret {name} does not exist."
            remedy = "Create the Secret, or find out from the Events why the certificate is not issued."
            fault = Fault("MissingSecret", text, remedy, kubectl("describe", about))
            secret = Ref("Secret", about.namespace, name)
            yield fault.problem("RouteWithoutCertificate", about, caused_by=secret, grace=_ISSUING_SECONDS, delay=600)
            return


def _unserved_ingress(about: Ref, ingress: Object, classes: Mapping[str, Object], *, is_managed: bool) -> Fault | None:
    """The controller of another class that exists may serve an Ingress without reporting an address."""
    named = (ingress.get("spec") or {}).get("ingressClassName") or annotations_of(ingress).get(OLD_CLASS)
    if ((ingress.get("status") or {}).get("loadBalancer") or {}).get("ingress"):
        return None
    if is_managed:
        text, remedy = "No ingress controller has given it an address.", "Check that a node has the role ingress."
        return Fault("NoController", text, remedy, kubectl("describe", about))
    if named in classes:
        return None
    text = f"Its IngressClass {printable(named)[:253]} does not exist." if named else "It has no IngressClass."
    remedy = "Set ingressClassName to one of the classes."
    return Fault("MissingIngressClass", text, remedy, shell_command("kubectl", "get", "ingressclasses"))


def _unserved_route(about: Ref, route: Object, types: Sequence[str]) -> Fault | None:
    parents, describe = (route.get("status") or {}).get("parents") or (), kubectl("describe", about)
    if not parents and route["spec"].get("parentRefs"):
        remedy = "Check that its Gateway exists, and has a class with a controller."
        return Fault("NoController", "No controller has accepted it.", remedy, describe)
    for each in (each for parent in parents for each in parent.get("conditions") or ()):
        if each["type"] in types and each["status"] == "False":
            cause = "NotAccepted" if each["type"] == "Accepted" else "UnresolvedReference"
            text = f"Its condition {each['type']} is false, with the reason {each['reason']}."
            return Fault(cause, text, "The message of that condition says what to change.", describe)
    return None


def _denials(observed: Observed, ingresses: Sequence[Object]) -> Iterator[Problem]:
    services, secrets = observed.objects[resources.SERVICES].get, observed.objects[SECRETS].get

    def is_annotated(ingress: Object) -> bool:
        """Parsing takes most of the time of this check, and only annotations deny requests."""
        namespace = ingress["metadata"]["namespace"]
        backends = (services(Key(namespace, name)) or {} for name, _ in _backends_of_ingress(ingress, is_managed=True))
        return any(not key.startswith(_BOOKKEEPING) for each in (ingress, *backends) for key in annotations_of(each))

    for denied in denied_ingresses(filter(is_annotated, ingresses), observed.all(CLASSES), services, secrets):
        about = Ref(denied.kind, denied.namespace, denied.name)
        text = f"{about} has an annotation that cannot be enforced: {printable('; '.join(map(str, denied.denials)))}."
        remedy = "Correct the annotation. The command serves the requests without that restriction, to everyone."
        yield Fault("DeniedByAnnotation", text, remedy, denied.command).problem(
            "RequestsDenied", about, grace=10, delay=60
        )
