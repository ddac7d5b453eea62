"""Compares the crates `binder` and `scalar` with PostgreSQL directly, without a cluster."""
