"""Measures a flow of lanes, samples and regions after one lane is added, beside Snakemake."""

from __future__ import annotations

import pathlib
import re
from typing import NamedTuple

from measuring import CPUS, Run, cluster, run, run_snakemake

LANES = 4
REGIONS = 24

FLOW = f"""flow = "compare"
[[job]]
name = "align"
table = "lanes.csv"
input = "reads=in/{{sample}}_{{lane}}"
command = ["cat", "{{input:reads}}"]
[[job]]
name = "merge"
rows = "align"
group-by = "sample"
input = "lanes=job:align/stdout"
command = ["cat", "{{inputs:lanes}}"]
[[job]]
name = "call"
rows = "merge"
param = "region=1..{REGIONS}"
input = "all=job:merge/stdout"
command = ["head", "-c{{region}}", "{{input:all}}"]
[[job]]
name = "gather"
rows = "call"
group-by = "sample"
input = "parts=job:call/stdout"
command = ["cat", "{{inputs:parts}}"]
[[job]]
name = "report"
input = "samples=job:gather/stdout"
shell = "cat {{inputs:samples}}"
get = "stdout=report"
"""

SNAKEFILE = f"""import csv
LANES = {{}}
for row in csv.DictReader(open("lanes.csv")):
    LANES.setdefault(row["sample"], []).append("align/{{sample}}_{{lane}}".format(**row))
rule report:
    input: expand("gather/{{sample}}", sample=LANES)
    output: "peer-report"
    shell: "cat {{input}} >{{output}}"
rule align:
    input: "in/{{lane}}"
    output: "align/{{lane}}"
    shell: "cat {{input}} >{{output}}"
rule merge:
    input: lambda wildcards: LANES[wildcards.sample]
    output: "merge/{{sample}}"
    shell: "cat {{input}} >{{output}}"
rule call:
    input: "merge/{{sample}}"
    output: "call/{{sample}}_{{region}}"
    shell: "head -c{{wildcards.region}} {{input}} >{{output}}"
rule gather:
    input: [f"call/{{{{sample}}}}_{{region + 1}}" for region in range({REGIONS})]
    output: "gather/{{sample}}"
    shell: "cat {{input}} >{{output}}"
"""


def write(path: str, text: str) -> str:
    pathlib.Path(path).parent.mkdir(exist_ok=True)
    pathlib.Path(path).write_text(text)
    return text


def add_lane(sample: int, lane: int) -> str:
    with open("lanes.csv", "a") as sheet:
        sheet.write(f"s{sample},{lane}\n")
    return write(f"in/s{sample}_{lane}", f"{sample} {lane}\n")


def write_results_of_peer(sample: int, lanes: list[str]) -> None:
    """Spares Snakemake its first run."""
    for lane, text in enumerate(lanes):
        write(f"align/s{sample}_{lane}", text)
    merged = write(f"merge/s{sample}", "".join(lanes))
    parts = [write(f"call/s{sample}_{end}", merged[:end]) for end in range(1, REGIONS + 1)]
    write(f"gather/s{sample}", "".join(parts))


class LaneRuns(NamedTuple):
    first: Run
    own: list[Run]
    peer: list[Run]


def add_lanes(count: int, has_peer: bool, rounds: int) -> LaneRuns:
    """Runs a flow of `count` samples, and again after each further lane."""
    with cluster(CPUS):
        write("flow.toml", FLOW)
        write("Snakefile", SNAKEFILE)
        write("lanes.csv", "sample,lane\n")
        for sample in range(count):
            lanes = [add_lane(sample, lane) for lane in range(LANES)]
            if has_peer:
                write_results_of_peer(sample, lanes)
        command = ["run", "--file", "flow.toml"]
        first = run("remuda", *command)
        runs = []
        peers = []
        for sample in range(rounds):
            add_lane(sample, LANES)
            plan = run("remuda", *command, "--dry-run").stdout
            assert re.findall(r"(\d+) (?:to|may) run", plan) == [
                "1",
                "1",
                str(REGIONS),
                "1",
                "1",
            ], plan
            runs.append(run("remuda", *command))
            if has_peer:
                peers.append(run_snakemake("--forcerun", f"merge/s{sample}"))
                assert pathlib.Path("report").read_text() == pathlib.Path("peer-report").read_text()
    return LaneRuns(first=first, own=runs, peer=peers)


def one_more_lane(count: int, has_peer: bool) -> None:
    runs = add_lanes(count, has_peer, rounds=3)
    print(
        f"{count:,} samples in a flow; the first run took {runs.first.seconds:.0f} s "
        f"and {runs.first.peak_mib:.0f} MiB. One lane added:"
    )
    for name, measured in (("Remuda", runs.own), ("Snakemake", runs.peer)):
        for median in sorted(measured)[1:2]:
            print(f"  {name}: {median.seconds:.2f} s, {median.peak_mib:.0f} MiB")
