"""Long-running checks and the generator of docs/conformance.md. Run one as `python -m tools.NAME` in test/cluster."""
