"""Rules with `container:`."""

import subprocess

RULES = """
rule outside:
    input: "made/{a} b.txt".format(a=1)
    output: "all.txt"
    shell: "test ! -e /mark; cp {input:q} {output}"

rule inside:
    input: "seed.txt"
    output: "made/{a} b.txt", directory("folder{a}")
    log: "logs/{a}.log"
    container: "root"
    shell: "cat {input} /mark >{output[0]:q} 2>{log}; mkdir {output[1]}"

rule piped:
    output: "piped.txt"
    container: "root"
    shell: "false | cat >{output}"

rule timed:
    output: "timed.txt"
    benchmark: "timed.tsv"
    container: "root"
    shell: "echo >{output}"
"""
COPY = "cp -L --parents $0 $(ldd $0 | grep -o '/[^ :]*' | grep lib | sort -u) root"


def test_a_shell_rule_runs_in_an_image_without_snakemake(project):
    project.write({"Snakefile": RULES, "seed.txt": "seed ", "root/mark": "inside"})
    line = ["sh", "-c", COPY, "/bin/sh /bin/bash /bin/cat /bin/mkdir"]
    subprocess.run(line, cwd=project.folder, check=True, timeout=60)
    project.run("--remuda-containers")
    assert (project.read("all.txt"), project.read("logs/1.log")) == ("seed inside", "")
    assert "Nothing to be done" in project.run("--remuda-containers")
    project.run("piped", "--remuda-containers", code=1)
    project.run("timed", "--remuda-containers", code=1)
    assert "its container needs Snakemake" in project.remuda("logs", "last", "--stderr")
    project.run("timed")
