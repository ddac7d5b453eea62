"""The `picodata` command and its installation."""
