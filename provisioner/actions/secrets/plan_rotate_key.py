"""
Plan the rotation of the Secret encryption key. Pure.

Every master must be able to decrypt what any other encrypts. The new key is therefore added to all masters as a
secondary key before it becomes the first, and the old key is removed once no Secret uses it.
"""

from collections.abc import Sequence

from provisioner.errors import InventoryError
from provisioner.execution.actions import Action, ActionPlan, Difference, chain

VERB = "rotate-key"


def target_of(keys: Sequence[str], *, back: bool) -> str:
    """
    Return the name of the key that remains after the rotation, or "" if it has yet to be created.

    Args:
        keys: Key names in file order. Their numbers give their age.
        back: Whether to roll back to the oldest key.

    Raises:
        InventoryError: There is no rotation to roll back.
    """
    ages = sorted(keys, key=lambda name: int(name.removeprefix("key")))
    if len(keys) > 1:
        return ages[0] if back else ages[-1]
    if back:
        raise InventoryError(
            "no key rotation is in progress",
            why=f"{keys[0]} is the only key in use",
            next_step="`provision secrets status` shows which keys encrypt the Secrets.",
        )
    return ""


def plan_key_rotation(cluster: str, keys: Sequence[str], target: str, *, behind: bool) -> ActionPlan:
    """
    Plan the rotation to `target`.

    Args:
        cluster: The cluster name.
        keys: Key names in file order; the first encrypts.
        target: The key that remains. The first action creates it if needed.
        behind: The file has a single key but not all masters have that file, because an earlier run was interrupted in
    its last step. Only that step is planned.
    """
    if len(keys) == 1 and behind:
        return ActionPlan(VERB, cluster, chain(_rollout_actions("drop", (), keys, keys)))
    added = tuple(keys) if target in keys else (*keys, target)
    used = (target, *(name for name in added if name != target))
    actions = [] if keys[0] == target else _rollout_actions("add", keys, added, added)
    actions += _rollout_actions("use", added, used, used)
    actions.append(Action("rewrite", f"re-encrypt every Secret with {target}"))
    actions += _rollout_actions("drop", used, (target,), (target,))
    return ActionPlan(VERB, cluster, chain(actions))


def _rollout_actions(step: str, now: Sequence[str], following: Sequence[str], reported: Sequence[str]) -> list[Action]:
    changes = (Difference("keys", ", ".join(now), ", ".join(following)),) if now != following else ()
    return [
        Action(f"{step}/key", f"store the keys {', '.join(reported)}; the first one encrypts", changes=changes),
        Action(f"{step}/files", "write the encryption configuration on every master"),
        Action(f"{step}/gate", "wait until every API server has loaded it"),
    ]
