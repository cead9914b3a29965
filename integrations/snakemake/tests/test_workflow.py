"""A workflow like that of Snakemake's tutorial, on a cluster that cannot see its folder."""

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


def test_a_workflow_runs_without_a_shared_folder(project):
    project.write(FILES)
    project.run()
    assert project.read("plots/summary.txt") == "GGCC\nACGT\nTTAA\n"
    folder, *seen = project.read("logs/A.log").splitlines()
    assert folder.startswith(str(project.cluster))
    assert seen == ["A.txt"]
    assert "Nothing to be done" in project.run()


def test_a_failed_rule_brings_its_log_back(project):
    project.write({**FILES, "data/samples/B.txt": "no such read\n"})
    assert "remuda logs" in project.run(code=1)
    assert "B.txt" in project.read("logs/B.log")


def test_a_second_run_replaces_an_output_folder(project):
    rule = 'rule fill:\n output: directory("box")\n shell: "mkdir box; touch box/{config[name]}"\n'
    project.write({"Snakefile": rule})
    project.run("--config", "name=old")
    project.run("--force", "--config", "name=new")
    assert [it.name for it in project.folder.glob("box/[!.]*")] == ["new"]


def test_immediate_submission_is_refused(project):
    project.write(FILES)
    assert "no output would come back" in project.run("--immediate-submit", "--notemp", code=1)
    assert project.jobs() == []
