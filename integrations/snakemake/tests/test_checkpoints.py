"""Rules whose inputs depend on the output of a checkpoint."""

import pytest

SAMPLES = """
wildcard_constraints: sample="[A-Z]"

def words(wildcards):
    folder = checkpoints.cut.get(sample=wildcards.sample).output[0]
    names = sorted(glob_wildcards(folder + "/{word}").word)
    return [f"loud/{wildcards.sample}/{it}" for it in names if not it.startswith(".")]

rule report:
    input: "A.joined", "B.joined"
    output: "report.txt"
    shell: "cat {input} >{output}"

checkpoint cut:
    input: "{sample}.text"
    output: directory("cut/{sample}")
    shell: "mkdir {output}; for it in $(cat {input}); do echo $it >{output}/$it; done"

rule shout:
    input: "cut/{sample}/{word}"
    output: "loud/{sample}/{word}"
    shell: "tr a-z A-Z <{input} >{output}"

rule join:
    input: words
    output: "{sample}.joined"
    log: "{sample}.log"
    shell: "ls cut >{log}; cat {input} >{output}"
"""
# The chosen files do not descend from the checkpoints, and one checkpoint waits for the other.
CHOICES = """
import functools

@functools.cache
def choice(name):
    with open(getattr(checkpoints, name).get().output[0]) as file:
        return file.read().strip()

rule last:
    input: "chosen.txt"
    output: "last.txt"
    shell: "cp {input} {output}"

rule choose:
    input: lambda it: choice("second")
    output: "chosen.txt"
    run:
        shell("cp {input} {output}")

checkpoint second:
    input: lambda it: choice("first")
    output: "second.txt"
    shell: "cp {input} {output}"

checkpoint first:
    output: "first.txt"
    shell: "echo pointer.txt >{output}"
"""


@pytest.mark.parametrize("flags", [[], ["--groups", "shout=late", "join=late"]])
def test_a_job_gets_only_the_checkpoint_that_it_asks_for(project, flags):
    project.write({"Snakefile": SAMPLES, "A.text": "ox yak", "B.text": "elk"})
    project.run(*flags)
    assert project.read("report.txt") == "OX\nYAK\nELK\n"
    assert (project.read("A.log"), project.read("B.log")) == ("A\n", "B\n")
    assert "Nothing to be done" in project.run(*flags)


def test_checkpoints_in_a_row_choose_files_also_in_a_later_run(project):
    project.write({"Snakefile": CHOICES, "pointer.txt": "prize.txt", "prize.txt": "one"})
    project.run()
    assert project.read("last.txt") == "one"
    project.write({"prize.txt": "two"})
    project.run()
    assert project.read("last.txt") == "two"
