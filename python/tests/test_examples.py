import http.server
import json
import os
import random
import shutil
import subprocess
import sys
import threading
import wave
from pathlib import Path

import pandas
import pytest
from PIL import Image

EXAMPLES = Path(__file__).parents[1] / "examples"


@pytest.fixture
def run(cluster):
    def run(name, *arguments, on=cluster):
        env = {**os.environ, "no_proxy": "*", **({"REMUDA_CLUSTER": on.address} if on else {})}
        command = [sys.executable, EXAMPLES / name, *arguments]
        done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=110)
        assert done.returncode == 0, done.stderr
        return done

    return run


@pytest.fixture
def shell(cluster, tmp_path):
    """Runs a script in an empty folder. $EXAMPLES is the folder of the command line's examples."""

    def run(script, *programs):
        if missing := [it for it in programs if not shutil.which(it)]:
            pytest.skip(f"needs {missing}")
        path = f"{os.path.dirname(sys.executable)}:{os.environ['PATH']}"
        own = {
            "PATH": path,
            "REMUDA_CLUSTER": cluster.address,
            "EXAMPLES": str(EXAMPLES.parents[1] / "examples"),
        }
        command = ["bash", "-eo", "pipefail", "-c", script]
        done = subprocess.run(
            command, cwd=tmp_path, env=os.environ | own, capture_output=True, text=True, timeout=110
        )
        assert done.returncode == 0, done.stderr
        return done

    return run


def test_align(shell, tmp_path):
    draw = random.Random(1)
    genome = "".join(draw.choices("ACGT", k=50_000))
    (tmp_path / "ref.fa").write_text(f">chr1\n{genome}\n")
    for sample in "abcd":
        starts = draw.sample(range(49_900), 300)
        reads = (f"@{sample}{at}\n{genome[at : at + 100]}\n+\n{'I' * 100}\n" for at in starts)
        (tmp_path / f"{sample} 1.fq").write_text("".join(reads))
    (tmp_path / "samples.csv").write_text("sample,fastq\nb,b 1.fq\nc,c 1.fq\nd,d 1.fq\n")
    shell("$EXAMPLES/align/run.sh", "bwa", "samtools")
    plan = shell("sed -i '1a a,a 1.fq' samples.csv; remuda run --file flow.toml --dry-run").stdout
    assert "align: 1 to run (sample=a), 3 reused" in plan
    shell("$EXAMPLES/align/run.sh")
    local = shell(
        'bwa index ref.fa; for it in *.fq; do bwa mem ref.fa "$it" | samtools view; done | sort'
    ).stdout
    assert local.count("\t100M\t") == 1200
    assert shell("samtools view all.bam | sort").stdout == local


def test_variants(shell, tmp_path):
    draw = random.Random(2)
    genome = {name: "".join(draw.choices("ACGT", k=2_000)) for name in ("chr1", "chr2")}
    (tmp_path / "ref.fa").write_text("".join(f">{name}\n{text}\n" for name, text in genome.items()))
    sheet = ["sample,lane,fastq"]
    for number, sample in enumerate(["T1", "N1", "T2", "N2", "thin"]):
        at = 500 + 200 * number
        own = [text[:at] + "AC"[text[at] == "A"] + text[at + 1 :] for text in genome.values()]
        for lane in "12":
            starts = draw.sample(range(1_900), 10 if sample == "thin" else 400)
            reads = (
                f"@r{it}\n{draw.choice(own)[it : it + 100]}\n+\n{'I' * 100}\n" for it in starts
            )
            (tmp_path / f"{sample} {lane}.fq").write_text("".join(reads))
            sheet.append(f"{sample},{lane},{sample} {lane}.fq")
    (tmp_path / "lanes.csv").write_text("\n".join(sheet))
    notes = shell("$EXAMPLES/variants/run.sh", "bwa", "samtools", "bcftools").stderr
    assert "merge has skipped sample=thin" in notes
    local = shell(r"""mkdir plain; cd plain; cp ../ref.fa .; bwa index ref.fa
        for s in T1 N1 T2 N2; do
            cat ../$s*.fq | bwa mem -R "@RG\tID:$s\tSM:$s" ref.fa - | samtools sort -o $s.bam
            bcftools mpileup -f ref.fa $s.bam | bcftools call -mv -o $s.bcf; bcftools index $s.bcf
        done
        bcftools merge T1.bcf N1.bcf T2.bcf N2.bcf |
            bcftools query -f '%CHROM:%POS[ %SAMPLE=%GT]\n'
        """).stdout
    assert local.count("1/1") == 8
    assert (tmp_path / "report.txt").read_text() == local
    assert sorted(os.listdir(tmp_path / "vcf")) == ["chr1.vcf", "chr2.vcf"]


def test_convert(shell, tmp_path):
    (tmp_path / "wav").mkdir()
    for name in ("one", "it's {2}", "-three.b"):
        with wave.open(str(tmp_path / f"wav/{name}.wav"), "wb") as sound:
            sound.setparams((1, 2, 8000, 0, "NONE", ""))
            sound.writeframes(random.Random(name).randbytes(100_000))
    shell("$EXAMPLES/convert/run.sh", "flac")
    shell(
        "mkdir local; cd wav; flac -s --output-prefix=../local/ ./*.wav; diff -r ../local ../flac"
    )


def test_sweep(shell, tmp_path):
    shell("$EXAMPLES/sweep/run.sh")
    table = pandas.read_csv(tmp_path / "table.csv")
    local = shell(
        "".join(f"$EXAMPLES/sweep/epidemic.py {it.r0} {it.seed};" for it in table.itertuples())
    )
    assert len(table) == 40
    assert list(table.result) == pytest.approx(list(map(float, local.stdout.split())), 1e-12)
    assert len(Image.open(tmp_path / "plot.png").getcolors(1 << 20)) > 50


def test_parameter_study(run, tmp_path):
    printed = run("parameter_study.py", tmp_path / "plot.png").stdout
    assert float(printed.rpartition("accuracy=")[2]) > 0.9
    assert len(Image.open(tmp_path / "plot.png").getcolors(1 << 20)) > 50


def test_contact_sheet(run, tmp_path):
    (tmp_path / "photos").mkdir()
    (tmp_path / "photos" / "Thumbs.db").write_text("not a picture")
    for n in range(2025):
        Image.new("RGB", (64, 50), (n % 45, n // 45, 9)).save(tmp_path / "photos" / f"{n:04}.png")
    done = run("contact_sheet.py", tmp_path / "photos", tmp_path / "sheet.png")
    assert "left out Thumbs.db" in done.stderr
    sheet = Image.open(tmp_path / "sheet.png")
    places = [(x, y) for x in range(45) for y in range(45)]
    assert [sheet.getpixel((x * 48, y * 48)) for x, y in places] == [(*it, 9) for it in places]


def test_text_index(run, tmp_path):
    for n in range(70):
        (tmp_path / f"{n}.txt").write_text(f"word{n} common")
    for count, encoding in enumerate(["utf-8-sig", "utf-16", "cp1252"], 1):
        (tmp_path / f"{encoding}.txt").write_text("Café\r\n" * count, encoding)
    assert run("text_index.py", tmp_path, "café", "word69", "absent").stdout.splitlines() == [
        "café: cp1252.txt (3), utf-16.txt (2), utf-8-sig.txt (1)",
        "word69: 69.txt (1)",
        "absent: nowhere",
    ]


def test_query_on_a_cluster_of_its_own(run):
    class Answers(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            assert self.path == "/?q=red%20fox"
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(["blue whale", "red fox", "red deer"]).encode())

    with http.server.HTTPServer(("127.0.0.1", 0), Answers) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            done = run("query.py", f"http://127.0.0.1:{server.server_port}/", "red fox", on=None)
        finally:
            server.shutdown()
    assert done.stdout.splitlines() == ["1.000 red fox", "0.333 red deer", "0.000 blue whale"]
