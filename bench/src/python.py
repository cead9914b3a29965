"""The measurements of `remuda bench python` and `remuda bench script`; see python.rs.

The arguments are the name of a measurement and its own. It prints one JSON object of figures.
"""

from __future__ import annotations

import concurrent.futures
import http.server
import json
import multiprocessing
import os
import pickle
import statistics
import sys
import threading
import time
import warnings
from typing import Any, Callable

import remuda

Figures = dict[str, float]

ROUNDS = 500
CHUNK = 1000
ANSWERS = 240
MIB = 1 << 20


def same(value: int) -> int:
    return value


def timed(work: Callable[[], object]) -> float:
    start = time.perf_counter()
    work()
    return time.perf_counter() - start


def check(results: Any, count: int) -> None:
    right = sum(result == number for number, result in enumerate(results))
    if right != count:
        sys.exit(f"only {right} of {count} results are right")


def mebibytes(path: str, *fields: str) -> float:
    with open(path) as file:
        return sum(int(line.split()[1]) for line in file if line.startswith(fields)) / 1024


def speed(count: str) -> Figures:
    """Throughput and latency, in turns with the standard library's pool, which keeps nothing."""
    client, items = remuda.Client(), list(range(int(count)))
    few = items[:20_000]
    with concurrent.futures.ProcessPoolExecutor(None, multiprocessing.get_context("fork")) as pool:
        check(pool.map(same, few[:100]), len(few[:100]))
        check(client.map(same, few), len(few))
        rates, pool_rates, chunked_rates = [], [], []
        for _ in range(3):
            rates.append(len(items) / timed(lambda: check(client.map(same, items), len(items))))
            pool_rates.append(len(few) / timed(lambda: check(pool.map(same, few), len(few))))
            chunked = timed(lambda: check(pool.map(same, items, chunksize=CHUNK), len(items)))
            chunked_rates.append(len(items) / chunked)
        # Workers store the accounting of those calls first.
        time.sleep(2)
        times, pool_times = [], []
        for _ in range(ROUNDS // 50):
            times += [timed(lambda: check([client.submit(same, 0).result()], 1)) for _ in range(50)]
            pool_times += [timed(lambda: pool.submit(same, 0).result()) for _ in range(50)]
    return {
        "rate": statistics.median(rates),
        "pool_rate": statistics.median(pool_rates),
        "chunked_pool_rate": statistics.median(chunked_rates),
        "p50": statistics.median(times) * 1e3,
        "p95": statistics.quantiles(times, n=20)[-1] * 1e3,
        "max": max(times) * 1e3,
        "pool_p50": statistics.median(pool_times) * 1e3,
    }


def memory(count: str, leader: str) -> Figures:
    """Peak memory of this process and of the leading master after a small and a large map."""
    client, figures = remuda.Client(), {}
    warnings.filterwarnings("ignore", ".*items so far")
    for size, calls in (("small", min(10_000, int(count))), ("large", int(count))):
        check(client.map(same, (number for number in range(calls))), calls)
        figures[f"client_{size}"] = mebibytes("/proc/self/status", "VmHWM")
        figures[f"master_{size}"] = mebibytes(f"/proc/{leader}/status", "VmHWM")
    return figures


def array() -> Figures:
    """The growth of the machine's used memory while 100 calls read all pages of one array."""

    def used() -> float:
        return mebibytes("/proc/meminfo", "AnonPages", "Mapped")

    def read(data: Any, _: int) -> tuple[int, float]:
        total = sum(memoryview(data)[::4096])
        time.sleep(0.05)
        return total, used()

    client, data = remuda.Client(), bytearray(1024 * MIB)
    for start in range(0, len(data), MIB):
        data[start : start + MIB] = os.urandom(MIB)
    ref = client.scatter(pickle.PickleBuffer(data))
    list(client.map(time.sleep, [0.3] * 8))
    before = used()
    totals, peaks = zip(*client.map(read, [ref] * 100, range(100)))
    if set(totals) != {sum(data[::4096])}:
        sys.exit("a call read other bytes than the array has")
    return {"mib": max(peaks) - before}


def script(example: str) -> Figures:
    """The time of the example's query job, against a server of its own."""
    answers = [f"answer {number}" + " fox" * (number == 7) for number in range(ANSWERS)]

    class Server(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(answers[: 20 if "warm" in self.path else None]).encode())

        def log_message(self, *_: Any) -> None:
            pass

    server = http.server.HTTPServer(("127.0.0.1", 0), Server)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    os.environ["no_proxy"] = "*"
    space: dict[str, Any] = {"__name__": "example"}
    exec(example, space)
    client, url = remuda.Client(), f"http://127.0.0.1:{server.server_port}/"
    space["rank"](client, url, "warm")
    ranked: list[tuple[float, str]] = []
    seconds = timed(lambda: ranked.extend(space["rank"](client, url, "fox")))
    if len(ranked) != ANSWERS or ranked[0][1] != answers[7]:
        sys.exit("the ranked list is wrong")
    return {"seconds": seconds}


if __name__ == "__main__":
    print(json.dumps(globals()[sys.argv[1]](*sys.argv[2:])))
