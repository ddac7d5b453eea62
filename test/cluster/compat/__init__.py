"""Data, interfaces and running instances of earlier releases."""
