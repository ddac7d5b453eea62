"""Loads the schemas of applications into picodata and PostgreSQL, and compares them."""
