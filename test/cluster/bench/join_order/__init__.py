"""The queries of the Join Order Benchmark on generated data, compared with PostgreSQL."""
