"""Collects the code, the packages and the script's state that travel with a job."""
