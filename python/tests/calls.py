"""Functions for workers. They travel as a local module, and do not import pytest."""

import os
import sys
import time


def wait_for(path, value=None):
    """Blocks a call until the test creates a file."""
    deadline = time.monotonic() + 100
    while not os.path.exists(path) and time.monotonic() < deadline:
        time.sleep(0.01)
    return value


def note(folder, index):
    """Leaves one line for each execution."""
    with open(os.path.join(folder, "ran"), "a") as file:
        file.write(f"{index}\n")
    return index


def leak(megabytes):
    """Keeps memory for good, as a faulty library does."""
    vars(sys).setdefault("leak", []).append(b"x" * (megabytes << 20))
    time.sleep(0.02)
    return os.getpid()


def noted(folder):
    path = folder / "ran"
    return sorted(map(int, path.read_text().split())) if path.exists() else []
