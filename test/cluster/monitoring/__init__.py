"""The HTTP server, health checks, metrics, the dashboard and the alert rules."""
