"""List and install updates of a host's operating system, with apt or dnf."""
