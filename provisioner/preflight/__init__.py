"""
Preflight checks: verify that hosts meet the requirements of a cluster before anything is changed.

`run.py::preflight` queries the hosts, `checks.py` lists every check, and the `check_*` modules contain the checks.
"""
