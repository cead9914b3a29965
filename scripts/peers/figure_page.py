"""Writes measured figures into the page on performance, its plot, and the README.

Each table replaces the text between `<!-- make figures: NAME -->` and `<!-- end -->`.
"""

from __future__ import annotations

import dataclasses
import importlib
import math
import pathlib
import re
import statistics
from collections.abc import Iterable
from typing import NamedTuple

ROOT = pathlib.Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs/concepts/performance.md"


@dataclasses.dataclass
class Figure:
    """The value of each round, for Remuda and for each peer or limit."""

    work: str
    unit: str
    own: list[float]
    peers: dict[str, list[float]]
    is_in_readme: bool = False

    def speeds(self, peer: str) -> list[float]:
        """Returns how many times as fast as the peer Remuda was in each round."""
        is_rate = self.unit.endswith("/s")
        pairs = zip(self.own, self.peers[peer])
        return [own / other if is_rate else other / own for own, other in pairs]


class Recovery(NamedTuple):
    killed: str
    until: str
    median_ms: float
    slowest_ms: float


class Results(NamedTuple):
    machine: str
    tables: dict[str, list[Figure]]
    recoveries: list[Recovery]
    # The CPU seconds for each GiB in the busiest thread of which more cores give no more.
    single_thread_costs: dict[str, float]


def rounded(value: float, digits: int = 3) -> str:
    places = digits - 1 - math.floor(math.log10(value))
    return f"{round(value, places):,.{max(places, 0)}f}"


def spread(values: list[float]) -> str:
    return (
        f"{rounded(statistics.median(values))} ({rounded(min(values))} to {rounded(max(values))})"
    )


def cells(*texts: str) -> str:
    return f"| {' | '.join(texts)} |"


def table(heads: list[str], rows: Iterable[str]) -> str:
    return "\n".join([cells(*heads), cells(*["---"] * len(heads)), *rows])


def row(figure: Figure) -> str:
    """Returns a line for each peer."""
    lines = []
    own = [f"{figure.work}, {figure.unit}", spread(figure.own)]
    for peer, values in figure.peers.items():
        speed = rounded(statistics.median(figure.speeds(peer)), 2)
        lines.append(cells(*own, f"{peer}: {spread(values)}", speed))
        own = ["", ""]
    return "\n".join(lines)


def readme_row(figure: Figure) -> str:
    def median(values: list[float]) -> str:
        return f"{rounded(statistics.median(values))} {figure.unit}"

    peers = "; ".join(f"{peer}: {median(values)}" for peer, values in figure.peers.items())
    return cells(figure.work, median(figure.own), peers)


def recovery_row(recovery: Recovery) -> str:
    times = [f"{rounded(ms / 1000)} s" for ms in (recovery.median_ms, recovery.slowest_ms)]
    return cells(recovery.killed, recovery.until, *times)


def ceiling_row(path: str, seconds_per_gib: float) -> str:
    return cells(path, rounded(seconds_per_gib, 2), f"{rounded(1 / seconds_per_gib, 2)} GiB/s")


def fill(page: pathlib.Path, blocks: dict[str, str]) -> None:
    def filled(found: re.Match[str]) -> str:
        return f"<!-- make figures: {found[1]} -->\n\n{blocks[found[1]]}\n\n<!-- end -->"

    block = re.compile(r"<!-- make figures: (\w+) -->.*?<!-- end -->", re.DOTALL)
    page.write_text(block.sub(filled, page.read_text()))


def plot(figures: list[Figure]) -> None:
    pyplot = importlib.import_module("matplotlib.pyplot")
    # Text stays text, and equal figures give an equal file.
    pyplot.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "remuda", "font.size": 9})
    pairs = [(figure, peer) for figure in figures for peer in figure.peers]
    picture, axes = pyplot.subplots(figsize=(9.5, 0.24 * len(pairs) + 0.8), layout="constrained")
    for line, (figure, peer) in enumerate(pairs):
        speeds = figure.speeds(peer)
        median = statistics.median(speeds)
        colour = "#1f6fb2" if median >= 1 else "#c8561b"
        axes.plot([min(speeds), max(speeds)], [line, line], color=colour)
        axes.plot(median, line, "o", color=colour, markersize=4)
    labels = [f"{figure.work} / {peer}".replace("`", "") for figure, peer in pairs]
    axes.set_yticks(range(len(pairs)), labels)
    axes.set_ylim(len(pairs) - 0.5, -0.5)
    axes.set_xscale("log")
    axes.xaxis.set_major_formatter("{x:g}")
    axes.set_xlabel("times as fast as the peer or limit")
    axes.axvline(1, color="black", linewidth=0.8)
    axes.grid(color="#e4e4e4")
    path = PAGE.with_suffix(".svg")
    picture.savefig(path, metadata={"Date": None})
    path.write_text(re.sub(r" +$", "", path.read_text(), flags=re.MULTILINE))


def write(results: Results) -> None:
    heads = ["work", "Remuda", "peer or limit", "times as fast"]
    blocks = {name: table(heads, map(row, figures)) for name, figures in results.tables.items()}
    blocks["machine"] = f"The machine has {results.machine}."
    blocks["recovery"] = table(
        ["killed", "time until", "median", "slowest"], map(recovery_row, results.recoveries)
    )
    blocks["ceilings"] = table(
        ["bytes of", "measured CPU seconds for each GiB", "computed ceiling"],
        (ceiling_row(path, cost) for path, cost in results.single_thread_costs.items()),
    )
    fill(PAGE, blocks)
    figures = [figure for figures in results.tables.values() for figure in figures]
    chosen = (readme_row(figure) for figure in figures if figure.is_in_readme)
    fill(ROOT / "README.md", {"three": table(["work", "Remuda", "beside"], chosen)})
    plot(figures)
