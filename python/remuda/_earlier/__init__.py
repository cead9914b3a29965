"""Recognises the work of earlier runs, for `resume` and `reuse`."""
