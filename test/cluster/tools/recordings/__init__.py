"""Records the statements that PostgreSQL clients send, for pg/test_replay.py."""
