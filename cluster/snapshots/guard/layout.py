"""The keys in etcd and the files on a host through which the guards and the provisioner communicate."""

from pathlib import PurePosixPath

PREFIX = "hanse/"
"""It is outside the API server's prefix."""
EXCLUDED = f"{PREFIX}excluded/"
"""Followed by the name of a host that may still have an earlier store. The value is its etcd client URL."""
INVITED = f"{PREFIX}invited/"
"""Followed by the name of an excluded host that may rejoin."""
ASKING = f"{PREFIX}asking/"
"""Followed by the name of a host that has booted. A guard that knows the store to be current deletes the key."""
REPLACED = f"{PREFIX}replaced/"
"""
Followed by the ID of the store that has the key, so that it means nothing in a restored snapshot. The guards of the
store's successor write it. The value is a `Successor` in JSON.
"""

UNIT = "etcd-guard"
RUN_DIR = PurePosixPath("/run/hanse-etcd-guard")
HOLD = "hold"
"""In RUN_DIR. While it exists, systemd starts neither the API server nor the name server. It contains the reason."""
CONFIRMED = "confirmed"
"""In RUN_DIR. It exists once the member's store is known to be current."""
KNOWN = "member/.hanse-guard"
"""In etcd's data directory: the `Known` store. It is deleted or replaced together with the member's data."""
SUCCESSOR = "successor.json"
"""In etcd's data directory, from the moment that the host learns of a newer store until it has rejoined."""
OLD_DATA = "excluded"
"""In etcd's data directory: the data that the member had when it learned of a newer store."""
WAITING = "waiting for "
"""Starts the reason of a hold that only the missing members cause."""
