"""
The text of a claim's annotation about missing writes. Pure.

Each promotion adds its sentences. Only a person, or the comparison of that node's files, removes them, so that one
loss never hides another. Only objects.py writes the annotation, from what the records say.
"""

import re
from collections.abc import Collection, Iterable

from msgspec.structs import replace

from cluster.api.storage.replicas import Outcome, Record, Term


def describe_loss(node: str, successor: str, time: str) -> str:
    return f"The replica on node {successor} has taken the place of node {node}. Writes after {time} may be missing."


def describe_own_copy(node: str, time: str) -> str:
    return f"The copy on node {node} has taken the place of the lost files. Writes after {time} may be missing."


def entries_of(note: str) -> list[str]:
    """Return what the note says about each promotion."""
    return [entry for entry in re.split(r"(?:(?<=may be missing\.)|(?<=has its files\.)) ", note) if entry]


def loss_of(term: Term | None) -> str:
    """Return the sentences about a term that a promotion has ended, and otherwise ""."""
    return describe_loss(term.node, term.witness, term.complete_until) if term and term.complete_until else ""


def is_stated(term: Term, note: str) -> bool:
    return bool(loss := loss_of(term)) and loss in note


def next_note(note: str, terms: Iterable[Term], outcomes: Collection[Outcome]) -> str:
    """Return the note with the loss of each term, or with the outcome that takes its place."""
    replaced = {outcome.loss for outcome in outcomes}
    texts = [outcome.text for outcome in outcomes]
    for loss in replaced.difference(texts):
        note = note.replace(loss, "")
    for text in (*(loss for loss in map(loss_of, terms) if loss not in replaced), *texts):
        note += "" if text in note else f" {text}"
    return " ".join(note.split())


def with_outcome(record: Record, outcome: Outcome) -> Record:
    return record if outcome in record.outcomes else replace(record, outcomes=(*record.outcomes, outcome))


def final_outcomes(record: Record) -> list[Outcome]:
    """Return those whose terms have ended. Without the others, the note would get their losses again."""
    losses = set(filter(None, map(loss_of, record.terms)))
    return [outcome for outcome in record.outcomes if outcome.loss not in losses]
