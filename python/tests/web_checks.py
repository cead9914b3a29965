"""Checks the dashboard with outside tools. `make test-web` installs them, and runs this file."""

import contextlib
import json
import os
import pathlib
import re
import signal
import socket
import subprocess
import sys
import urllib.parse
import urllib.request

import pytest
from axe_playwright_python.sync_playwright import Axe
from browsing import browser_page, expect

BIN = os.path.dirname(sys.executable)

ROOT = pathlib.Path(__file__).parents[2]

NGINX = """
daemon off; master_process off; pid nginx.pid; events {{}}
http {{
  access_log off;
  server {{
    listen 127.0.0.1:{outer};
    location /team/remuda/ {{ proxy_pass http://127.0.0.1:{inner}/; }}
  }}
}}
"""


@pytest.fixture(autouse=True)
def _a_job_with_a_failure(cli):
    code = 'echo hello; test "$REMUDA_INDEX" != 3 || { echo broken >&2; exit 1; }'
    cli("submit", "--wait", "--name", "sample", "--array", "0-9", "--", "sh", "-c", code)


@contextlib.contextmanager
def running(*command):
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.kill()


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def test_answers_match_the_openapi_document(client, tmp_path):
    base, secret = client.dashboard_link.split("/#/?login=")
    body = json.dumps({"secret": secret}).encode()
    with urllib.request.urlopen(f"{base}/api/v1/login", body, timeout=10) as answer:
        login = json.load(answer)["login"]
    checks = "not_a_server_error,status_code_conformance,content_type_conformance"
    command = [f"{BIN}/schemathesis", "run", f"{base}/openapi.json", f"--url={base}", "--seed=1"]
    command += [f"--checks={checks},response_schema_conformance,ignored_auth", "--max-examples=20"]
    command += [f"--header=Authorization: Bearer {login}", "--exclude-path=/api/v1/logout"]
    command += ["--exclude-path=/api/v1/events/stream", "--exclude-path=/api/v1/jobs/{job}/wait"]
    # The second run has a job that exists, so that the schemas of its views are checked too.
    for more, parameters in [([], ""), (["--include-method=GET"], 'job = "sample"\ntask = 3\n')]:
        (tmp_path / "schemathesis.toml").write_text(f"[parameters]\n{parameters}")
        subprocess.run([*command, *more], cwd=tmp_path, timeout=600, check=True)


@pytest.mark.parametrize(("scheme", "width"), [("light", 1280), ("dark", 360)])
def test_every_page_is_accessible_and_fits(client, scheme, width):
    pages = {"": "Finished jobs", "jobs": "sample", "cluster": "leader", "storage": "Names"}
    pages |= {
        "jobs/sample": "Resources of a task",
        "jobs/sample/tasks/3": "broken",
        "events": "job failed",
    }
    viewport = {"width": width, "height": 800}
    with browser_page(color_scheme=scheme, viewport=viewport) as page:
        page.goto(link := client.dashboard_link)
        for path, text in pages.items():
            page.goto(f"{link.partition('#')[0]}#/{path}")
            expect(page.locator("main")).to_contain_text(text)
            found = Axe().run(page)
            assert found.violations_count == 0, found.generate_report()
            assert page.evaluate("document.documentElement.scrollWidth") <= width, path


@pytest.mark.parametrize("flags", [[], ["--write"]])
def test_nginx_serves_the_dashboard_below_a_path(cluster, tmp_path, until, flags):
    outer, inner = free_port(), free_port()
    (tmp_path / "nginx.conf").write_text(NGINX.format(outer=outer, inner=inner))
    dashboard = [f"{BIN}/remuda", "dashboard", "sample", f"--cluster={cluster.address}", *flags]
    dashboard += [f"--port={inner}", f"--url=http://127.0.0.1:{outer}/team/remuda"]
    nginx = ["/usr/sbin/nginx", "-p", tmp_path, "-c", "nginx.conf", "-e", "stderr"]
    with running(*nginx), running(*dashboard) as server, browser_page() as page:
        until((tmp_path / "nginx.pid").exists)
        page.goto(server.stdout.readline().decode().strip())
        expect(page.locator(".failure")).to_contain_text("broken")
        expect(page.get_by_role("button", name="Retry all")).to_have_count(len(flags))
        page.locator(".failure a").click()
        with page.expect_download() as download:
            page.get_by_role("row", name="stderr").get_by_role("button").click()
        assert download.value.failure() is None


# For each alert, the series that raise it, with one value a minute. The others keep their `CALM` value.
CALM = {
    'up{job="remuda"}': "1x90",
    "remuda_reachable": "1x90",
    'remuda_health{tier="storage",state="down"}': "0x90",
    'remuda_health{tier="storage",state="degraded"}': "0x90",
    'remuda_nodes{tier="worker",state="silent"}': "0x90",
    "remuda_warnings": "0x90",
    "remuda_storage_lacking_blocks": "0x90",
    'remuda_data_findings{state="lost"}': "0x90",
    "remuda_master_term": "2x90",
    'remuda_tasks{state="queued"}': "0x90",
    'remuda_tasks{state="running"}': "0x90",
    "remuda_tasks_ended_total": "7x90",
}
TROUBLES = {
    "RemudaNotScraped": {'up{job="remuda"}': "0x90"},
    "RemudaUnreachable": {"remuda_reachable": "0x90"},
    "RemudaTierDown": {'remuda_health{tier="storage",state="down"}': "1x90"},
    "RemudaTierDegraded": {'remuda_health{tier="storage",state="degraded"}': "1x90"},
    "RemudaNodeSilent": {'remuda_nodes{tier="worker",state="silent"}': "3x90"},
    "RemudaWarnings": {"remuda_warnings": "1x90"},
    "RemudaBlocksLacking": {"remuda_storage_lacking_blocks": "5x90"},
    "RemudaDataMissing": {'remuda_data_findings{state="lost"}': "1x90"},
    "RemudaLeaderUnsteady": {"remuda_master_term": "2+1x90"},
    "RemudaWorkStalled": {'remuda_tasks{state="queued"}': "9x90"},
}


def test_each_alert_fires_for_its_trouble_and_for_no_other(tmp_path):
    rules = ROOT / "deploy/prometheus-alerts.yml"
    assert re.findall(r"- alert: (\w+)", rules.read_text()) == list(TROUBLES)

    def case(alert, trouble):
        series = [{"series": name, "values": it} for name, it in {**CALM, **trouble}.items()]
        firing = [{"labels": f'{{alertname="{alert}"}}', "value": 1}]
        query = "count by (alertname) (ALERTS{alertstate='firing'})"
        check = {"expr": query, "eval_time": "80m", "exp_samples": firing}
        return {"interval": "1m", "input_series": series, "promql_expr_test": [check]}

    cases = {"rule_files": [str(rules)], "tests": [case(*it) for it in TROUBLES.items()]}
    (tmp_path / "cases.yml").write_text(json.dumps(cases))
    subprocess.run(["promtool", "test", "rules", tmp_path / "cases.yml"], timeout=60, check=True)


def test_prometheus_scrapes_a_gateway_and_alerts_when_a_worker_is_killed(tmp_path, until):
    inner, outer = free_port(), free_port()
    example = (
        (ROOT / "docs/operate/monitoring.md").read_text().split("```yaml\n")[1].split("```")[0]
    )
    example = example.replace("7410", str(inner)).replace("[prom", f"[{ROOT}/deploy/prom")
    intervals = "global: {scrape_interval: 10s, evaluation_interval: 2s}\n"
    (tmp_path / "prometheus.yml").write_text(intervals + example)

    def query(text):
        address = f"http://127.0.0.1:{outer}/api/v1/query?query={urllib.parse.quote(text)}"
        with contextlib.suppress(OSError), urllib.request.urlopen(address, timeout=10) as answer:
            return json.load(answer)["data"]["result"]
        return []

    folder = tmp_path / "cluster"
    dev = [f"{BIN}/remuda", "dev", f"--dir={folder}", "--workers=2", "--no-restart", "--detach"]
    with contextlib.ExitStack() as stack:
        subprocess.run(dev, timeout=120, check=True)
        stack.callback(subprocess.run, [*dev[:2], "stop", dev[2]], timeout=60)
        gateway = ["env", f"REMUDA_NODE_LISTEN=tcp://127.0.0.1:{inner}", f"{BIN}/remuda", "serve"]
        gateway += ["gateway", f"--cluster={folder}", f"--token-file={tmp_path}/token"]
        prometheus = ["prometheus", f"--config.file={tmp_path}/prometheus.yml"]
        prometheus += [f"--storage.tsdb.path={tmp_path}/data"]
        prometheus += [f"--web.listen-address=127.0.0.1:{outer}"]
        with running(*gateway):
            until((tmp_path / "token").exists)
            with running(*prometheus):
                until(lambda: query("rate(remuda_attempts_lost_total[1m])"))
                assert not query("ALERTS{alertstate='firing'}")
                assert [name for name in CALM if not query(name)] == []
                panels = json.loads((ROOT / "deploy/grafana-dashboard.json").read_text())["panels"]
                for panel in (it for it in panels if "owner" not in it["title"]):
                    text = panel["targets"][0]["expr"].replace("$job", "remuda")
                    assert query(text.replace("$__rate_interval", "1m")), text
                status = [f"{BIN}/remuda", "dev", "status", "--json", f"--dir={folder}"]
                nodes = json.loads(subprocess.check_output(status, timeout=60))
                os.kill(next(it["pid"] for it in nodes if it["tier"] == "worker"), signal.SIGKILL)
                alert = "ALERTS{alertname='RemudaNodeSilent',tier='worker',alertstate='firing'}"
                until(lambda: query(alert), 120)
