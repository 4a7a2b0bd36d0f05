"""Continuous backups: rounds, archives and restores; see docs/internals/backups.md."""
