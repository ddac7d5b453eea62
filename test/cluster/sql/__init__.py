"""Queries and DML: results, errors and limits."""
