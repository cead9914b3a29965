"""Rules with `container:`."""

import os
import subprocess
import sys
import sysconfig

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


def test_a_script_runs_in_an_image_with_snakemake(project):
    rule = 'rule a:\n output: "a"\n benchmark: "a.tsv"\n container: "root"\n script: "a.py"'
    script = "import shutil; shutil.copy('/mark', snakemake.output[0])"
    project.write({"Snakefile": rule, "a.py": script, "root/mark": "inside"})
    library, python = sysconfig.get_path("stdlib"), os.path.realpath(sys.executable)
    for_wheels = [f"/lib/*/lib{it}.so.?" for it in ("pthread", "rt", "dl", "gcc_s")]
    programs = f"/bin/sh /bin/bash /bin/mkdir /bin/touch {python} {library}/lib-dynload/*.so"
    script = f"""{COPY}; ln -s {python} root/bin/python3; ln -s python3 root/bin/python
        tar -c --exclude=site-packages --exclude=test {library} | tar -xC root
        cp -rn {sysconfig.get_path("purelib")}/* root{library}"""
    line = ["bash", "-ec", script, " ".join([programs, *for_wheels])]
    subprocess.run(line, cwd=project.folder, check=True, timeout=180)
    project.run("--remuda-containers")
    assert project.read("a") == "inside"
    assert "max_rss" in project.read("a.tsv")
