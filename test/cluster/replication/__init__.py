"""Replication, durability, failover and switchover."""
