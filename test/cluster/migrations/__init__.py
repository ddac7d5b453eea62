"""Table locks, and schema changes in transactions."""
