"""Runs the integration tests of tarantool/crud; see __main__.py."""
