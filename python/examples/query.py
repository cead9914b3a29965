"""Asks a query server, scores every answer on the cluster, and prints the ranked list.

    python query.py URL QUERY

The server answers `URL?q=QUERY` with a JSON list of texts.
"""

from __future__ import annotations

import functools
import json
import os
import sys
import time
import urllib.parse
import urllib.request

import remuda


def score(query: str, answer: str) -> float:
    """The share of words that both texts have. The pause stands for a model or a remote service."""
    time.sleep(0.05)
    asked, given = set(query.lower().split()), set(answer.lower().split())
    return len(asked & given) / max(len(asked | given), 1)


def rank(client: remuda.Client, url: str, query: str) -> list[tuple[float, str]]:
    """Returns each answer with its score, the best first."""
    with urllib.request.urlopen(f"{url}?q={urllib.parse.quote(query)}", timeout=30) as reply:
        answers: list[str] = json.load(reply)
    scores = client.map(functools.partial(score, query), answers)
    return sorted(zip(scores, answers), key=lambda pair: -pair[0])


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    client = remuda.Client() if "REMUDA_CLUSTER" in os.environ else remuda.LocalCluster().client
    for points, answer in rank(client, sys.argv[1], sys.argv[2]):
        print(f"{points:.3f} {answer}")
