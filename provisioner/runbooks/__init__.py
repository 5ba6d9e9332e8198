"""Runbooks: the pages in `playbooks/runbooks/`, which people read and `provision runbook run` executes."""
