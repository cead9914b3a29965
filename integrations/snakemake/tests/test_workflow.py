"""A workflow like that of Snakemake's tutorial, on a cluster that cannot see its folder."""

import subprocess
import sys

import pytest

SNAKEFILE = """
configfile: "config.yaml"

rule all:
    input: "plots/summary.txt"

rule map:
    input: genome="data/genome.fa", reads=lambda it: config["samples"][it.sample]
    output: temp("mapped/{sample}.txt")
    log: "logs/{sample}.log"
    threads: 2
    shell: "pwd >{log}; ls data/samples >>{log}; grep -Ff {input.reads} {input.genome} >{output}"

rule sort:
    input: "mapped/{sample}.txt"
    output: directory("sorted/{sample}")
    shell: "mkdir {output}; sort -r {input} >{output}/reads"

rule summary:
    input: expand("sorted/{sample}", sample=config["samples"])
    output: "plots/summary.txt"
    script: "scripts/summary.py"
"""
FILES = {
    "Snakefile": SNAKEFILE,
    "config.yaml": "samples:\n  A: data/samples/A.txt\n  B: data/samples/B.txt\n",
    "data/genome.fa": "ACGT\nGGCC\nTTAA\n",
    "data/samples/A.txt": "AC\nGG\n",
    "data/samples/B.txt": "TT\n",
    "scripts/summary.py": "texts = [open(it + '/reads').read() for it in snakemake.input]\n"
    "open(snakemake.output[0], 'w').write(''.join(texts))\n",
}


@pytest.fixture
def snakemake(tmp_path):
    cluster = tmp_path / "cluster"
    for name, text in FILES.items():
        (tmp_path / "flow" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "flow" / name).write_text(text)
    (tmp_path / "flow").chmod(0o700)
    # The cluster gets a mount namespace in which an empty folder covers the workflow.
    hide = f"mount -t tmpfs none flow && remuda dev --detach --dir {cluster} --slots 2"
    subprocess.run(["unshare", "--mount", "sh", "-c", hide], cwd=tmp_path, check=True, timeout=60)
    line = [sys.executable, "-m", "snakemake", "--executor=remuda", "--jobs=4"]
    line += [f"--remuda-cluster={cluster}", f"--remuda-python={sys.executable}"]
    line += ["--seconds-between-status-checks=1"]
    try:
        yield lambda: subprocess.run(
            line, cwd=tmp_path / "flow", capture_output=True, text=True, timeout=600, check=False
        )
    finally:
        subprocess.run(["remuda", "dev", "stop", "--dir", cluster], check=True, timeout=60)


def test_a_workflow_runs_without_a_shared_folder(snakemake, tmp_path):
    done = snakemake()
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "flow/plots/summary.txt").read_text() == "GGCC\nACGT\nTTAA\n"
    folder, *seen = (tmp_path / "flow/logs/A.log").read_text().splitlines()
    assert folder.startswith(str(tmp_path / "cluster"))
    assert seen == ["A.txt"]
    assert "Nothing to be done" in snakemake().stderr


def test_a_failed_rule_brings_its_log_back(snakemake, tmp_path):
    (tmp_path / "flow/data/samples/B.txt").write_text("no such read\n")
    done = snakemake()
    assert done.returncode == 1
    assert "remuda logs" in done.stderr
    assert "B.txt" in (tmp_path / "flow/logs/B.log").read_text()
