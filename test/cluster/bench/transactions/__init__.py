"""The benchmark of transactions: `python -m bench.transactions`."""
