"""PodSecurity: enforces, audits and warns about the Pod Security Standards that a namespace's labels select."""

from collections.abc import Mapping

from cluster.api import resources
from cluster.api.pod_references import containers_of
from cluster.api.pod_security import LABEL_PREFIX, PRIVILEGED, REFUSAL, label_command
from cluster.api.validation.pods.security_standards import violations
from cluster.apiserver.admission.plugin import Plugin, PluginContext, spec_of
from cluster.apiserver.admission.pod_security.configuration import LEVELS, MODES, Policy, settings_of
from cluster.apiserver.requests import CREATE, UPDATE, AdmissionRequest, metadata_of, refuse
from cluster.data.kinds import MANAGED
from cluster.machinery.causes import Cause
from cluster.machinery.field_errors import invalid, invalid_from
from cluster.machinery.objects import Object

MAX_REPORTED_PODS = 10

# Resources that contain a Pod template, and the path to the template.
TEMPLATES = {
    "replicationcontrollers": ("spec", "template"),
    "podtemplates": ("template",),
    "replicasets.apps": ("spec", "template"),
    "deployments.apps": ("spec", "template"),
    "statefulsets.apps": ("spec", "template"),
    "daemonsets.apps": ("spec", "template"),
    "jobs.batch": ("spec", "template"),
    "cronjobs.batch": ("spec", "jobTemplate", "spec", "template"),
}


class PodSecurity(Plugin):
    name = "PodSecurity"
    operations = frozenset({CREATE, UPDATE})
    resources = frozenset({"pods", "namespaces", *TEMPLATES})

    def __init__(self, plugin_context: PluginContext) -> None:
        """Raises ValueError if the configuration is invalid."""
        super().__init__(plugin_context)
        self._settings = settings_of(plugin_context.configurations.get(self.name))
        self._advises = self.name in plugin_context.configurations
        """A server without a configuration, such as one for envtest, has exactly upstream's messages."""

    async def validate(self, request: AdmissionRequest) -> None:
        if request.obj is None:
            return
        if request.resource.plural == "namespaces":
            if not request.subresource:
                self._namespace(request, request.obj)
        elif request.resource.plural == "pods":
            if request.subresource in ("", "ephemeralcontainers"):
                self._pod(request, request.obj)
        elif not request.subresource:
            self._template(request, request.obj)

    def _pod(self, request: AdmissionRequest, pod: Object) -> None:
        if request.operation == UPDATE and _images(spec_of(request.old)) == _images(spec_of(pod)):
            return  # as upstream: a Pod from before the level can still get tolerations or a deadline
        if self._is_exempt(request, spec_of(pod)):
            return
        policy = self._policy(request.namespace)
        request.annotations[LABEL_PREFIX + "enforce-policy"] = ":".join(policy["enforce"])
        if description := _describe(policy["audit"], pod):
            request.annotations[LABEL_PREFIX + "audit-violations"] = f"would violate PodSecurity {description}"
        if description := _describe(policy["enforce"], pod):
            cause = Cause("PodSecurity", policy["enforce"][0], _needed_level(pod))
            raise refuse(request, f"{REFUSAL} {description}{self._advice(request, pod)}").because(cause)
        if policy["warn"] != policy["enforce"] and (description := _describe(policy["warn"], pod)):
            request.warnings.append(f"would violate PodSecurity {description}")

    def _is_exempt(self, request: AdmissionRequest, spec: Object) -> bool:
        settings = self._settings
        for dimension, exempt in (
            ("namespace", request.namespace in settings.namespaces),
            ("user", request.user.name in settings.usernames),
            ("runtimeClass", (spec.get("runtimeClassName") or "") in settings.runtime_classes),
        ):
            if exempt:
                request.annotations[LABEL_PREFIX + "exempt"] = dimension
                return True
        return False

    def _template(self, request: AdmissionRequest, obj: Object) -> None:
        template: Object = obj
        for field in TEMPLATES[request.resource.qualified]:
            template = template.get(field) or {}
        if not template.get("spec"):
            return
        if self._is_exempt(request, template["spec"]):
            return
        policy = self._policy(request.namespace)
        if description := _describe(policy["audit"], template):
            request.annotations[LABEL_PREFIX + "audit-violations"] = f"would violate PodSecurity {description}"
        # Templates only cause warnings: the Pods created from them are rejected, and the controller reports that.
        if description := _describe(policy["warn"], template):
            advice = self._advice(request, template) if _describe(policy["enforce"], template) else ""
            request.warnings.append(f"would violate PodSecurity {description}{advice}")

    def _advice(self, request: AdmissionRequest, pod: Object) -> str:
        """Return the sentences that name the command for the strictest level that admits the Pod."""
        if not self._advises:
            return ""
        level = _needed_level(pod)
        where = " at the federation" if self._labels(request.namespace).get(MANAGED) == "true" else ""
        instead = ""
        if request.subresource:
            instead = f" To debug without privileges, add --profile={self._enforced(request.namespace)}."
        elif request.resource.plural == "pods" and request.name.startswith("node-debugger-"):
            instead = " To debug a node, add --namespace=kube-system."
        allow = f"To allow such Pods in the namespace, an administrator can run{where}"
        return f".{instead} {allow}: {label_command(request.namespace, level)}"

    def _enforced(self, namespace: str) -> str:
        return self._policy(namespace)["enforce"][0]

    def _namespace(self, request: AdmissionRequest, namespace: Object) -> None:
        labels = metadata_of(request).get("labels") or {}
        old_labels = ((request.old or {}).get("metadata") or {}).get("labels") or {}
        errors = []
        for mode in MODES:
            key = LABEL_PREFIX + mode
            level = labels.get(key)
            if level is not None and level not in LEVELS and level != old_labels.get(key):
                # As upstream, the field path has the label key in brackets.
                errors.append(invalid(f"metadata.labels[{key}]", level, f"must be one of {', '.join(LEVELS)}"))
            version = labels.get(key + "-version")
            if version is not None and not _is_version(version) and version != old_labels.get(key + "-version"):
                errors.append(invalid(f"metadata.labels[{key}-version]", version, 'must be "latest" or "v1.x"'))
        if errors:
            raise invalid_from(request.resource, str(namespace["metadata"].get("name") or ""), errors)
        if str(namespace["metadata"].get("name") or "") in self._settings.namespaces:
            return
        defaults = self._settings.defaults
        new, old = policy_of(labels, defaults)["enforce"], policy_of(old_labels, defaults)["enforce"]
        if request.operation == UPDATE and new != old and new[0] != "privileged":
            self._report_existing(request, str(namespace["metadata"]["name"]), new)

    def _report_existing(self, request: AdmissionRequest, namespace: str, policy: tuple[str, str]) -> None:
        """Warn about existing Pods that violate the namespace's new enforce level."""
        by_violation: dict[str, list[str]] = {}
        for pod in self.reader.list(resources.PODS, namespace):
            pod_violations = violations(policy[0], pod["metadata"], spec_of(pod))
            if pod_violations:
                by_violation.setdefault(", ".join(v.reason for v in pod_violations), []).append(pod["metadata"]["name"])
        if not by_violation:
            return
        request.warnings.append(
            f'existing pods in namespace "{namespace}" violate the new PodSecurity enforce level'
            f' "{policy[0]}:{policy[1]}"'
        )
        for error, pods in sorted(by_violation.items())[:MAX_REPORTED_PODS]:
            first, more = sorted(pods)[0], len(pods) - 1
            others = "" if not more else f" (and {more} other pod{'' if more == 1 else 's'})"
            request.warnings.append(f"{first}{others}: {error}")

    def _labels(self, namespace: str) -> Object:
        namespace_object = self.reader.get(resources.NAMESPACES, "", namespace)
        return ((namespace_object or {}).get("metadata") or {}).get("labels") or {}

    def _policy(self, namespace: str) -> dict[str, tuple[str, str]]:
        return policy_of(self._labels(namespace), self._settings.defaults)


def policy_of(labels: Object, defaults: Mapping[str, Policy]) -> dict[str, Policy]:
    """
    Return mode -> (level, version). An unknown level means `restricted`; a missing one means the default.

    Without a label for `warn`, it is at least as strict as `enforce`. Upstream does that only if `enforce` comes from a
    label, so a default level would accept a Deployment silently and then reject its Pods.
    """
    policy = {}
    for mode in MODES:
        level = labels.get(LABEL_PREFIX + mode, defaults[mode][0])
        version = labels.get(f"{LABEL_PREFIX}{mode}-version", defaults[mode][1])
        policy[mode] = (level if level in LEVELS else "restricted", version)
    level, version = policy["enforce"]
    if f"{LABEL_PREFIX}warn" not in labels and LEVELS.index(level) > LEVELS.index(policy["warn"][0]):
        policy["warn"] = (level, labels.get(f"{LABEL_PREFIX}warn-version", version))
    return policy


def _images(spec: Object) -> list[tuple[object, object]]:
    return [(container.get("name"), container.get("image")) for container in containers_of(spec)]


def _needed_level(pod: Object) -> str:
    return PRIVILEGED if _describe(("baseline", "latest"), pod) else "baseline"


def _describe(policy: tuple[str, str], pod: Object) -> str:
    """Describe the violations as `"restricted:latest": a (…), b (…)`. Return an empty string if there are none."""
    level, version = policy
    failures = violations(level, pod.get("metadata") or {}, pod.get("spec") or {})
    return f'"{level}:{version}": {", ".join(map(str, failures))}' if failures else ""


def _is_version(text: str) -> bool:
    return text == "latest" or (text.startswith("v1.") and text[3:].isdigit())
