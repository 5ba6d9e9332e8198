"""Finds the names of Services in what a Pod is given. Pure."""

import base64
import re
from collections.abc import Iterator, Mapping, Sequence

from cluster.api.pod_references import containers_of, references_of
from cluster.api.resources import CONFIG_MAPS, SECRETS
from cluster.data.applications.objects import runs_pods
from cluster.data.applications.workloads import effective_pod
from cluster.data.kinds import kind_of, title_of
from cluster.machinery.objects import Key, Object, name_of


def services_named_in(text: str) -> Iterator[Key]:
    """Yield the Service that each word would lead to if it were resolved in a Pod."""
    for word in re.findall(r"[a-z0-9_.-]+", text.lower()):
        labels = [label for label in word.strip(".-").split(".") if not label.startswith("_")]  # those of SRV records
        if "svc" in labels[2:]:
            end = labels.index("svc", 2)
            if labels[end + 1 :] != ["clusterset", "local"]:  # that name leads to any cluster
                yield Key(labels[end - 1], labels[end - 2])
        elif len(labels) in (2, 3):  # the first of three is the hostname of a Pod
            yield Key(labels[-1], labels[-2])


def uses_of_original(objects: Sequence[Object], namespace: str) -> Iterator[str]:
    """Describe how the workloads name their own Services with the namespace, which a copy under another name keeps."""
    by_name = {(kind_of(obj), name_of(obj)): obj for obj in objects}
    for workload in filter(runs_pods, objects):
        references = references_of(pod := effective_pod(workload))
        names = [(kind.kind, name) for kind in (CONFIG_MAPS, SECRETS) for _, name in references.names(kind.plural)]
        texts = texts_in(pod, {name: by_name.get(name, {}) for name in sorted(names)})
        places = {service: place for place, text in texts for service in services_named_in(text)}
        for service, place in sorted(places.items()):
            if service.namespace == namespace and ("Service", service.name) in by_name:
                yield f"{title_of(workload)} uses Service {service} (named in {place})"


def texts_in(pod: Object, settings: Mapping[tuple[str, str], Object]) -> Iterator[tuple[str, str]]:
    """Yield each place and its text. `settings` has the Pod's ConfigMaps and Secrets, by kind and name."""
    for container in containers_of(pod["spec"]):
        variables: dict[str, str] = {}
        for variable in container.get("env") or ():
            if "value" in variable:
                variables[variable["name"]] = _expanded(variable["value"] or "", variables)
                yield f"the variable {variable['name']}", variables[variable["name"]]
        words = (*(container.get("command") or ()), *(container.get("args") or ()))
        yield f"the arguments of container {container['name']}", _expanded(" ".join(words), variables)
    for (kind, name), obj in settings.items():
        for value in (obj.get("data") or {}).values():
            text = base64.b64decode(value or "").decode(errors="replace") if kind == SECRETS.kind else value
            yield f"{kind} {name}", text or ""


def _expanded(text: str, variables: Mapping[str, str]) -> str:
    """Replace each $(NAME) whose value could be a part of a host name. Longer ones could grow without bounds."""

    def value(reference: re.Match[str]) -> str:
        return found if len(found := variables.get(reference[1], reference[0])) <= 253 else reference[0]

    return re.sub(r"\$\(([\w.-]+)\)", value, text)
