"""Crashes, pauses and network partitions under load."""
