"""Admission control: plugins that mutate and validate writes. `chain.py` defines their order."""
