"""
The text of a claim's annotation about missing writes. Pure.

Each promotion adds its sentences. Only a person, or the comparison of that node's files, removes them, so that one
loss never hides another.
"""

from collections.abc import Iterable

from cluster.api.storage.replicas import Term


def describe_loss(node: str, successor: str, time: str) -> str:
    return f"The replica on node {successor} has taken the place of node {node}. Writes after {time} may be missing."


def is_stated(term: Term, note: str) -> bool:
    return _sentences(term) in note


def with_losses(note: str, terms: Iterable[Term]) -> str:
    """Return the note with the loss of each term that a promotion has ended."""
    added = (_sentences(term) for term in terms if term.complete_until and not is_stated(term, note))
    return " ".join((note, *added)).strip()


def with_outcome(note: str, terms: Iterable[Term], outcome: str) -> str:
    """Return the note in which `outcome`, which may be empty, takes the place of these terms' losses."""
    for term in terms:
        note = note.replace(_sentences(term), "")
    return " ".join(f"{note.replace(outcome, '')} {outcome}".split())


def _sentences(term: Term) -> str:
    return describe_loss(term.node, term.witness, term.complete_until)
