"""Takes pictures of the dashboard of a busy local cluster. `make pictures` runs it.

usage: pictures.py FOLDER README_PICTURE
"""

from __future__ import annotations

import pathlib
import subprocess
import sys

from playwright.sync_api import Page

import remuda

sys.path.insert(0, str(pathlib.Path(__file__).parents[2] / "python/tests"))
from browsing import browser_page

# The tasks take some time and memory, and a few fail in two ways.
ALIGN = """#!/usr/bin/env python3
import os, random, sys, time
sample = os.environ["REMUDA_LINE"]
draw = random.Random(sample)
reads = b"a" * int(draw.lognormvariate(16.5, 0.4))
for part in range(4):
    print(f"{sample}: aligned part {part + 1} of 4, {draw.randrange(10**7):,} reads", flush=True)
    time.sleep(draw.lognormvariate(-0.9, 0.6))
    if draw.random() < 0.003:
        reads += b"c" * (700 << 20)
        time.sleep(5)
if draw.random() < 0.025:
    sys.exit(f"KeyError: 'chr{draw.randrange(23, 99)}' is not in the reference")
"""


def take(page: Page, link: str, folder: pathlib.Path, pages: dict[str, str]) -> None:
    for name, path in pages.items():
        page.goto(f"{link.partition('#')[0]}#/{path}")
        page.wait_for_timeout(2_500)
        for size, width in [("wide", 1280), ("phone", 360)]:
            page.set_viewport_size({"width": width, "height": 800})
            page.emulate_media(color_scheme="dark")
            page.screenshot(path=folder / f"{name}-{size}-dark.png", full_page=True)
            page.emulate_media(color_scheme="light")
            page.screenshot(path=folder / f"{name}-{size}-light.png", full_page=True)


def main(folder: pathlib.Path, readme_picture: str) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "align").write_text(ALIGN)
    (folder / "align").chmod(0o755)
    (folder / "samples").write_text("".join(f"sample-{it:04}.fastq\n" for it in range(1_000)))
    with remuda.LocalCluster(4, workers=3, masters=3, storage=3) as cluster, browser_page() as page:

        def run(line: str) -> None:
            verb, *rest = line.split()
            program = pathlib.Path(sys.executable).with_name("remuda")
            command = [str(program), verb, f"--cluster={cluster.address}", *rest]
            subprocess.run(command, cwd=folder, capture_output=True, timeout=300)

        page.goto(link := cluster.dashboard_link)
        take(page, link, folder, {"empty-overview": "", "empty-jobs": "jobs"})
        run("put samples samples")
        run("submit --wait --name index-reference --array 1-40 -- sleep 0.2")
        run("submit --wait --name simulate --array 1-3000000 --noop --noop-failed 40")
        for params in ("sample=1..30 --param dose=0.5,2", "sample=1..32 --param dose=0.5,1,2"):
            run(f"submit --wait --name count --param {params} --reuse=rows -- seq {{sample}}")
        run("submit --wait --name fit --after-each count -- test {sample} != 7")
        run("submit --wait --name check --after-each count -- true")
        run("submit --name plot --after fit --after count --after index-reference -- true")
        run("submit --name align --each-line samples --mem 256M -- ./align {line}")
        run("submit --name call-variants --array 1-24 --after align -- true")
        run("submit --name nightly --array 1-500 --hold -- true")
        page.goto(f"{link.partition('#')[0]}#/jobs/align")
        page.wait_for_timeout(50_000)
        page.set_viewport_size({"width": 1200, "height": 1290})
        page.screenshot(path=readme_picture)
        task = page.locator(".failure a").first.get_attribute("href") or ""
        pages = {"job": "jobs/align", "task": task[2:], "overview": "", "jobs": "jobs"}
        pages |= {"large-job": "jobs/simulate", "cluster": "cluster", "storage": "storage"}
        take(page, link, folder, pages | {"events": "events", "samples": "jobs/count"})


if __name__ == "__main__":
    main(pathlib.Path(sys.argv[1]), sys.argv[2])
