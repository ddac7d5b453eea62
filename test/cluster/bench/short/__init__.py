"""The benchmark of short SQL statements: `workload` defines them, `servers` runs them, and `sets` compares the runs."""
