"""Find the claims whose files were lost with a host, and restore them from the backups of their schedules."""
