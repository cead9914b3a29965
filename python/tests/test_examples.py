import http.server
import json
import os
import subprocess
import sys
import threading
from pathlib import Path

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
