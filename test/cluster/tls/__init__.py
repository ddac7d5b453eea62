"""One process: loading the module, starting, its environment, and stopping."""
