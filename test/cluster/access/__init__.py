"""Authentication, users, privileges and the audit log."""
