"""`options(replicas=…)` holds for results."""

import json
import subprocess

import remuda
from remuda._connection import find_program


def test_small_and_large_results_are_on_as_many_nodes_as_asked(until):
    def cli(*arguments):
        command = [find_program(), *arguments, "--json", "--cluster", cluster.address]
        return json.loads(subprocess.run(command, capture_output=True, timeout=60).stdout)

    def block_counts():
        return [node["blocks"] for node in cli("df")["nodes"]]

    with remuda.LocalCluster(2, storage=3) as cluster:
        client = cluster.client.options(replicas=3)
        for size in (1, 2, 3, 4, 5, 1 << 20):
            results = client.map(lambda n, size=size: bytes([n]) * size, range(10), name="kept")
            assert list(results) == [bytes([n]) * size for n in range(10)]
        # Each of the three nodes has each block.
        until(lambda: len(set(block_counts())) == 1)
        assert block_counts()[0] >= 16
