"""`picodata.crud`, connectors, and large requests and results."""
