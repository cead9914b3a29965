"""Turns calls into jobs."""
