"""The pages of the shop of `bench.orm` in three ORMs, and the recorder of their statements."""
