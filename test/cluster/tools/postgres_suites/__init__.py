"""What the drivers of PostgreSQL's own test suites need: tools/isolation_specs.py and tools/regression_files.py."""
