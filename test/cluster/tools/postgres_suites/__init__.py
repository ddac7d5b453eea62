"""Shared code of tools/isolation_specs.py and tools/regression_files.py, which run test suites of PostgreSQL."""
