"""Compares the crates `binder` and `scalar` with PostgreSQL, mostly without a cluster."""
