"""
Decides which clusters get an object and how it is rendered there. Pure and deterministic: no client, clock or I/O.

The entry point is `plan.py::plan`, which turns a policy and members into a Plan. `rendering/`, `status/` and `brake.py`
support the controllers that execute it.
"""
