"""Runs modules of Django's own tests on picodata or on PostgreSQL."""
