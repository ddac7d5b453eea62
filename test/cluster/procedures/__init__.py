"""Procedures and functions in SQL and Lua."""
