"""Bucket moves, balancing, tiers and placement rules."""
