"""Lets a simulated member look like a release of Hanse. Only what tells the releases apart changes."""

from cluster.api.resources import NODES
from cluster.data.kinds import DEFINITIONS, RESTORES, definitions
from cluster.machinery.objects import annotations_of, copy_object, name_of
from cluster.version import NODE_ANNOTATION, VERSION, is_too_old
from tests.fakes.fake_member import FakeMember


def run_release(member: FakeMember, release: str, *, on_nodes: bool = True) -> None:
    member.behaves.hanse_version = reported = release if release == VERSION else ""
    [definition] = [copy_object(each) for each in definitions() if name_of(each) == RESTORES.qualified]
    if is_too_old(release):
        schema = definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
        del schema["properties"]["spec"]["properties"]["defaultAccount"]
    member.put(DEFINITIONS, definition)
    for node in member.objects(NODES) if on_nodes else ():
        node["metadata"]["annotations"] = {**annotations_of(node), NODE_ANNOTATION: reported}
        member.put(NODES, node)
