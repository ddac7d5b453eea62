"""The statements that three ORMs send for the pages of a shop, compared with PostgreSQL."""
