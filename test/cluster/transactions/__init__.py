"""Transactions, isolation, row locks, foreign keys and unique indexes."""
