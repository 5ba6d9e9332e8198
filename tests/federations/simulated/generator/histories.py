"""A history is an application and a list of events. A seed draws both, and the mix from which the events come."""

import random
from collections.abc import Sequence
from dataclasses import dataclass, field

from tests.federations.simulated.generator.shapes import Shape, draw_shape
from tests.federations.simulated.generator.table import CHANGE, ENDING, EVENTS, FAULT, Event
from tests.federations.simulated.generator.world import LASTING

HARMLESS_SHARE = 0.25


@dataclass(frozen=True)
class History:
    lines: Sequence[str]
    """Events of table.py. They begin together unless a `wait` is between them. Missing arguments are drawn."""
    shape: Shape = field(default_factory=Shape)
    seed: int = 0
    """For the choices that the lines leave open."""

    def __str__(self) -> str:
        return f"History({list(self.lines)}, {self.shape}, seed={self.seed})".replace("'", '"')

    @property
    def events(self) -> list[Event]:
        return [EVENTS[line.split()[0]] for line in self.lines]

    @property
    def has_twin(self) -> bool:
        return self.shape.can_have_twin and all(event.is_harmless for event in self.events)

    @property
    def is_valid(self) -> bool:
        are_possible = (each.applies(self.shape) and (self.has_twin or not each.needs_twin) for each in self.events)
        return self.shape.is_valid and all(are_possible) and self.events[-1].kind == ENDING

    @property
    def needs_no_group(self) -> bool:
        """Whether this group must fare as one namespace. After a fault that ends, a second can decide the outcome."""
        shape, pairs = self.shape, zip(self.events, self.lines, strict=True)
        is_timed = any(event.kind == FAULT and LASTING not in line and "crowd" not in line for event, line in pairs)
        is_limited = shape.has_operator and not (shape.has_kind_rule or shape.copy_seconds)  # the reason CannotStop
        return shape.is_group and not (is_timed or is_limited or self.has_twin)


def draw_history(seed: int, shape: Shape | None = None, *, first: str = "", ending: str = "") -> History:
    """Draw what is not given. Each seed enables only some events, so that rare ones meet each other."""
    chance = random.Random(f"history {seed}")
    is_harmless = chance.random() < HARMLESS_SHARE and not (shape or ending)
    shape = shape or draw_shape(chance, has_twin=is_harmless)
    kinds = (CHANGE,) if chance.random() < (0.4 if shape.is_group else 0.12) and not is_harmless else (CHANGE, FAULT)
    possible = {
        name: event
        for name, event in EVENTS.items()
        if event.weight and event.applies(shape) and (event.is_harmless if is_harmless else not event.needs_twin)
    }

    def draw(names: Sequence[str], weights: Sequence[float]) -> str:
        (name,) = chance.choices(names, weights)
        return " ".join([name, *EVENTS[name].complete((), chance)])

    names = [name for name, event in possible.items() if event.kind in kinds]
    names = chance.sample(names, min(len(names), chance.choice((4, 8, 16, 32))))
    weights = [possible[name].weight * chance.choice((1, 1, 3)) for name in names]
    endings = [name for name, event in possible.items() if event.kind == ENDING]
    last = ending or draw(endings, [possible[name].weight for name in endings])
    count = chance.choice({"calm": (1, 2, 2, 3), "repair": (3, 4, 6)}.get(last, (0, 1, 2, 2, 3, 3)))
    lines = [first] if first else []
    for _ in range(count):
        if (line := draw(names, weights)) != "windows" or line not in lines:
            pause = chance.choice((0, 3, 10, 25) if is_harmless else (2, 6, 15, 30, 50)) * chance.uniform(0.7, 1.3)
            lines += [line, f"wait {round(pause)}"] if pause else [line]
    is_repaired = last != "repair" and "repair" in possible and not ending and chance.random() < 0.25
    return History([*lines, last, *["repair"] * is_repaired], shape, seed)
