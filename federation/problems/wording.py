"""What the modules that find problems share. Pure."""

from msgspec.structs import replace

from cluster.api.problems.records import place_of
from cluster.machinery.objects import Object
from cluster.problems import Problem, Ref
from cluster.shell_quoting import shell_command

MINUTE = 60.0


def sentence(text: str) -> str:
    return f"{text[:1].upper()}{text[1:].rstrip('.')}."


def with_acknowledgment_hint(problem: Problem) -> Problem:
    """Add how to accept a risk that a person may have chosen."""
    hint = f"To accept this, run `federate status --acknowledge {place_of(problem)[1].name}`."
    return replace(problem, remedy=f"{problem.remedy} {hint}")


def template_ref(placement: Object) -> Ref:
    template = placement["spec"]["template"]
    return Ref(template["kind"], template.get("namespace") or "", template["name"])


def describe_command(placement: Object) -> str:
    """Return the command that shows the object with the Events of its Placement and of its copies."""
    ref, group = template_ref(placement), placement["spec"]["template"].get("apiVersion", "").rpartition("/")[0]
    kind = ".".join(filter(None, (ref.kind.lower(), group)))
    return shell_command("kubectl", *(("-n", ref.namespace) if ref.namespace else ()), "describe", f"{kind}/{ref.name}")
