"""Memory, disk, snapshots and backups."""
