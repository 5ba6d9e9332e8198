"""Decide which machines to add to the pools and which to remove. No I/O."""

from collections.abc import Sequence

from cluster.node_autoscaler.growth import scalable_pools
from cluster.node_autoscaler.history import History
from cluster.node_autoscaler.model import Decision, Policy, Pool
from cluster.node_autoscaler.repair import check_new_members, repair
from cluster.node_autoscaler.scale_down import ScaleDown
from cluster.node_autoscaler.scale_up import ScaleUp, restore_minimums
from cluster.node_autoscaler.simulation import Simulation
from cluster.node_autoscaler.situation import Situation
from cluster.node_autoscaler.snapshot import Snapshot
from cluster.wording import pluralize

MAX_SENTENCES = 20
"""The length of a pool's explanation."""


def decide(snapshot: Snapshot, pools: Sequence[Pool], history: History, policy: Policy, now: float) -> Decision:
    """
    Return the changes that are due, and update `history`.

    Before the next decision, the caller records each addition as a joining member, and each removal as a leaving one.
    """
    history.follow(pools, now)
    situation = Situation(snapshot, pools, history, policy, now)
    check_new_members(situation)
    for pool in pools:
        situation.templates.learn(pool)
    in_outage = repair(situation)
    restore_minimums(situation)
    if any(pool.minimum < pool.maximum for pool in pools):
        simulation = Simulation(snapshot)
        for _, member in situation.all_staying():
            if member.lost:
                simulation.close(member.name)
        awaited = ScaleUp(situation, simulation).run()
        ScaleDown(situation, simulation).run(awaited, in_outage)
        situation.decision.scalable += scalable_pools(situation, simulation)
    else:
        history.unneeded_since.clear()
    _summarize(situation.decision)
    return situation.decision


def _summarize(decision: Decision) -> None:
    for pool, sentences in decision.explanations.items():
        if added := [addition for addition in decision.additions if addition.pool == pool]:
            sentences.insert(0, f"Adding {pluralize(len(added), 'node')}: {added[0].reason}.")
        sentences.sort(key=lambda sentence: sentence.startswith(("Keeping", "Waiting")))
        if len(sentences) > MAX_SENTENCES:
            sentences[MAX_SENTENCES - 1 :] = [f"{len(sentences) - MAX_SENTENCES + 1} more nodes are not listed."]
