"""Measures `examples/embed` beside a process pool, and batches beside single calls."""

from __future__ import annotations

import importlib
import pathlib
import random
import statistics
import time
from collections.abc import Callable
from typing import Any

from measuring import CPUS, cluster, peak_mib, run

import remuda

RUNS = 3
TEXTS = 20_000
FILES = 10

EXAMPLE = (pathlib.Path(__file__).parents[2] / "examples/embed/embed.py").read_text()

# The example's class, in one process for each CPU.
POOL = f"""{EXAMPLE.partition("client =")[0]}
import functools, glob, multiprocessing
load = functools.cache(Embedder)
def embed(texts):
    return load(folder)(texts)
texts = pyarrow.parquet.read_table(sorted(glob.glob("corpus/*.parquet")))["text"].to_pylist()
with multiprocessing.get_context("fork").Pool({CPUS}) as pool:
    batches = pool.imap(embed, [texts[start : start + 64] for start in range(0, len(texts), 64)])
    rows = [row for batch in batches for row in batch]
pyarrow.parquet.write_table(pyarrow.Table.from_pylist(rows), "peer.parquet")
"""


def write_corpus(text_count: int) -> None:
    """Writes texts of 5 to 20 words."""
    arrow = importlib.import_module("pyarrow")
    parquet = importlib.import_module("pyarrow.parquet")
    words = ["herd", "ranch", "horse", "the", "river", "crosses", "at", "dawn", "and", "rests"]
    generator = random.Random(1)
    pathlib.Path("corpus").mkdir()
    for number in range(FILES):
        lengths = [generator.randint(5, 20) for _ in range(text_count // FILES)]
        texts = [" ".join(generator.choices(words, k=length)) for length in lengths]
        parquet.write_table(arrow.table({"text": texts}), f"corpus/{number}.parquet")


def read_vectors(path: str) -> Any:
    table = importlib.import_module("pyarrow.parquet").read_table(path)
    return table["vector"].combine_chunks().flatten().to_numpy()


def embedding_seconds(text_count: int) -> tuple[float, float]:
    """Returns the times of Remuda and of the pool. Remuda's includes the upload of the model."""
    with cluster(CPUS):
        write_corpus(text_count)
        own = run("python", "-c", EXAMPLE).seconds
        peer = run("python", "-c", POOL).seconds
        assert abs(read_vectors("vectors.parquet") - read_vectors("peer.parquet")).max() < 1e-4
    return own, peer


def embedding() -> None:
    """Each runs once, since that takes minutes."""
    own, peer = embedding_seconds(TEXTS)
    print(
        f"The embedding of {TEXTS:,} texts:\n  Remuda: {own:.1f} s\n  a process pool: {peer:.1f} s"
    )


def rows_per_second(client: remuda.Client, function: Callable[[Any], Any], count: int) -> float:
    start = time.perf_counter()
    results = list(client.map(function, range(count)))
    seconds = time.perf_counter() - start
    assert results == list(range(count))
    return count / seconds


def batches() -> None:
    count = 10**6
    with cluster(CPUS) as started:
        batched = started.client.options(batch=1_000)
        for rows in (count // 10, count, 10 * count):
            rows_per_second(batched, lambda items: items, rows)
            print(
                f"After {rows:,} rows in batches, the worker's peak is {peak_mib('worker'):.0f} MiB"
            )
        singly = []
        together = []
        for _ in range(RUNS):
            singly.append(rows_per_second(started.client, lambda item: item, count))
            together.append(rows_per_second(batched, lambda items: items, count))
    print(f"{count:,} rows through an empty function, with their results:")
    for name, rates in (("singly", singly), ("batch=1000", together)):
        print(f"  {name}: {statistics.median(rates):,.0f} per second")
