"""Serves `_runner.py` in an interpreter on a worker."""
