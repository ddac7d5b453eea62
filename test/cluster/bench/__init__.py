"""Benchmarks on real processes. Run one as `python -m bench.NAME` in test/cluster."""
