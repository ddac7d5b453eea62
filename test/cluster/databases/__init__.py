"""Several databases in one cluster."""
