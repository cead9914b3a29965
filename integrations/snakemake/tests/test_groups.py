"""Several Snakemake jobs in one Remuda job."""

CHAIN = """
rule last:
    input: "m.txt"
    output: "a.txt"
    group: "chain"
    shell: "cat {input} {input} >{output}"

rule middle:
    input: "scratch.txt", "z"
    output: "m.txt"
    log: "middle.log"
    benchmark: "middle.tsv"
    group: "chain"
    shell: "echo tried >{log}; grep word scratch.txt >{output}"

rule first:
    input: "seed.txt"
    output: temp("scratch.txt"), directory("z")
    group: "chain"
    shell: "cp {input} scratch.txt; mkdir z; touch z/kept"
"""
PIPE = """
rule count:
    input: "stream"
    output: "count.txt"
    shell: "wc -l <{input} >{output}"

rule produce:
    output: pipe("stream")
    shell: "seq 7 >{output}"
"""
WIDE = """
rule all:
    input: expand("out/{part}/{index}.txt", part=["a", "b"], index=range(200))

rule part:
    output: [touch(f"out/{{part}}/{index}.txt") for index in range(200)]
    shell: "true"
"""


def test_a_group_brings_back_the_files_of_all_its_rules(project):
    project.write({"Snakefile": CHAIN, "seed.txt": "word\n"})
    project.run()
    assert len(project.jobs()) == 1
    assert project.read("a.txt") == "word\nword\n"
    assert project.read("m.txt") == "word\n"
    assert project.read("z/kept") == ""
    assert project.read("middle.log") == "tried\n"
    assert "max_rss" in project.read("middle.tsv")
    assert not (project.folder / "scratch.txt").exists()
    assert "Nothing to be done" in project.run()


def test_a_failed_group_brings_its_logs_back(project):
    project.write({"Snakefile": CHAIN, "seed.txt": "other\n"})
    assert "remuda logs" in project.run(code=1)
    assert project.read("middle.log") == "tried\n"
    assert not (project.folder / "a.txt").exists()


def test_a_pipe_connects_two_rules(project):
    project.write({"Snakefile": PIPE})
    project.run()
    assert project.read("count.txt") == "7\n"


def test_a_group_from_the_command_line_has_hundreds_of_outputs(project):
    project.write({"Snakefile": WIDE})
    project.run("--groups", "part=wide", "--group-components", "wide=2")
    assert len(project.jobs()) == 1
    assert len(list(project.folder.glob("out/*/*.txt"))) == 400
