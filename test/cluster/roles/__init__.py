"""Roles, their sandbox, tasks and schedules."""
