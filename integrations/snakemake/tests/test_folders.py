"""Workflows whose working folder is not the folder of the Snakefile."""

import subprocess

import pytest

SNAKEFILE = """
configfile: "config.yaml"
include: "rules/greet.smk"

rule finish:
    input: "greeting.txt", workflow.source_path("end.txt")
    output: "out/letter.txt"
    script: "finish.py"
"""
RULES = """
rule greet:
    input: "name.txt", "../common.txt"
    output: "greeting.txt"
    log: "seen.log"
    conda: "tools.yaml"
    shell: "find {workflow.basedir} >{log}; echo {config[word]} $(cat {input}) >{output}"
"""
SOURCES = {
    "Snakefile": SNAKEFILE,
    "rules/greet.smk": RULES,
    "rules/tools.yaml": "dependencies: []",
    "end.txt": "bye",
    "finish.py": "texts = [open(it).read() for it in snakemake.input]\n"
    "open(snakemake.output[0], 'w').write(''.join(texts))\n",
    "private.txt": "stays here",
}
LETTER = "hello Ada all\nbye"


@pytest.mark.parametrize("folder", ["work", "../other place", "{flow}/../far/away"])
def test_the_flag_directory_moves_the_work(project, folder):
    folder = folder.format(flow=project.folder)
    data = {"config.yaml": "word: hello", "name.txt": "Ada\n", "../common.txt": "all"}
    project.write({**SOURCES, **{f"{folder}/{name}": text for name, text in data.items()}})
    project.run("--directory", folder)
    assert project.read(f"{folder}/out/letter.txt") == LETTER
    seen = project.read(f"{folder}/seen.log")
    assert "tools.yaml" in seen
    assert "private.txt" not in seen


@pytest.mark.parametrize("folder", ["work", "{flow}/work"])
def test_a_workdir_line_moves_the_work(project, folder):
    project.write({**SOURCES, "work/name.txt": "Ada\n", "common.txt": "all"})
    project.write(
        {
            "Snakefile": SNAKEFILE.replace("include:", 'workdir: config["folder"]\ninclude:'),
            "config.yaml": f"word: hello\nfolder: {folder.format(flow=project.folder)}",
        }
    )
    project.run()
    assert project.read("work/out/letter.txt") == LETTER


def test_files_in_git_and_a_config_file_travel_from_outside_the_working_folder(project):
    rule = 'rule say:\n output: "said"\n shell: "echo {WORD} {config[name]} >said"\n'
    project.write({"Snakefile": f"from words import WORD\n{rule}", "words.py": "WORD = 'hi'"})
    subprocess.run(
        "git init -q && git add .", shell=True, cwd=project.folder, check=True, timeout=60
    )
    project.write({"mine.yaml": "name: Ada"})
    project.run("--directory=../work", "--configfile=mine.yaml")
    assert project.read("../work/said") == "hi Ada\n"
