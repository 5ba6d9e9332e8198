"""
Generated histories of an operator's commands, with kills, lost hosts and wrong clocks.

    history.py       draws the steps and runs them
    team.py          the operators, and what they expect
    commands.py      the commands that can be drawn
    properties.py    what must hold after each step
    site.py          where a history runs: `simulated/`, or local machines (`real_site.py`)

`python -m tests.operators 7` prints the history with seed 7, and `python -m tests.operators 1 200` runs a range.
"""
