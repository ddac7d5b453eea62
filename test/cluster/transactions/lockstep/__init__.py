"""Random interleavings of transactions, which run on picodata and on PostgreSQL in lockstep.

`statements` draws the transactions, `databases` sends their steps and finds out who waits, `comparison` compares each
step, and `differences` recognises the documented differences.
"""
