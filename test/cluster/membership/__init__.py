"""Forming a cluster, joining and leaving it, and its Raft voters."""
