"""Updates and reboots of hosts: the maintenance window, and what it shares with `provision os-update`."""
