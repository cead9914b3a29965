"""A person uses the dashboard in a real browser. See `dashboard.rs` for its HTTP interface."""

import json
import pathlib
import socket
import urllib.parse

import pytest
from browsing import browser_page, expect

import remuda

HTML = "<img src=x onerror=alert(1)></script>"

# The sample `b` fails until the file exists.
ALIGN = r"""
printf '<script>alert(1)</script>' > "$REMUDA_OUTPUTS/a b#.html"
test "$REMUDA_LINE" != b || test -e "$0" || { printf '\033[31m%s \377\033[0m\n' "$1" >&2; exit 3; }
"""


def test_a_link_leads_to_the_output_of_a_failed_task_and_to_its_retry(client, cli, tmp_path):
    (tmp_path / "samples").write_text("a\nb\nc\n")
    fixed, name = tmp_path / "fixed", f"align {HTML}"
    options = ["--wait", "--name", name, "--each-line", tmp_path / "samples"]
    assert "failed" in cli("submit", *options, "--", "sh", "-c", ALIGN, fixed, HTML)
    cli("report", name, "--html", tmp_path / "report.html")

    with browser_page() as page:
        page.goto(link := client.dashboard_link)
        page.get_by_role("link", name=name).click()
        assert "login" not in page.url
        expect(page.get_by_text("1 of 3 tasks failed.")).to_be_visible()
        page.locator(".failure").get_by_role("link", name="task 1").click()
        expect(page.get_by_role("log")).to_have_text(f"{HTML} \ufffd")
        with page.expect_download() as download:
            page.get_by_role("row", name="a b#.html").get_by_role("button").click()
        assert pathlib.Path(download.value.path()).read_text() == "<script>alert(1)</script>"

        fixed.touch()
        page.go_back()
        page.get_by_role("button", name="Retry", exact=True).click()
        expect(page.get_by_role("dialog")).to_contain_text("--failed --exit-code 3")
        page.get_by_role("button", name="Retry job").click()
        expect(page.get_by_text("All 3 tasks succeeded")).to_be_visible()
        assert json.loads(cli("status", "last", "--json").splitlines()[0])["retry_of"]

        page.get_by_role("link", name="Cluster", exact=True).click()
        page.get_by_role("link", name="master-1").click()
        expect(page.locator("pre")).to_contain_text("the node listens")
        for title, text in [("Events", name), ("Storage", "To repair"), ("Jobs", "retry")]:
            page.get_by_role("navigation", name="Pages").get_by_text(title).click()
            expect(page.locator("main")).to_contain_text(text)
        page.get_by_label("Name").press_sequentially("align <i", delay=50)
        expect(page.locator("tbody tr")).to_have_count(2)
        expect(page.get_by_label("Name")).to_be_focused()

        page.get_by_role("button", name="Log out").click()
        expect(page.get_by_text("Open a link to log in")).to_be_visible()
        page.goto(link)
        expect(page.get_by_role("alert")).to_contain_text("wrong or has ended")
        page.get_by_label("Token").fill(client.dashboard_link.partition("login=")[2])
        page.get_by_role("button", name="Log in").click()
        expect(page.get_by_text("The last hour")).to_be_visible()

        page.goto((tmp_path / "report.html").as_uri())
        expect(page.locator(".failure code")).to_have_text(f"{HTML} \ufffd")
        expect(page.locator(".histogram")).to_have_count(3)


def test_the_dashboard_of_a_client_gives_new_links_and_ends_with_it(cluster):
    with remuda.Client(cluster) as client:
        first, second = (urllib.parse.urlsplit(client.dashboard_link) for _ in range(2))
        assert first.port == second.port and first.fragment != second.fragment
        assert urllib.parse.urlsplit(cluster.dashboard_link).port != first.port
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", first.port), timeout=10)


def test_the_share_of_a_job_includes_the_progress_of_its_running_tasks(client, cli):
    script = "test {index} = 1 || { echo 1/2 >$REMUDA_PROGRESS; sleep 120; }"
    cli("submit", "--name", "begun", "--array", "1-2", "--", "sh", "-c", script)
    try:
        with browser_page() as page:
            page.goto(client.dashboard_link)
            page.get_by_role("link", name="begun").click()
            expect(page.locator(".standing .share")).to_have_text("75%")
    finally:
        cli("cancel", "begun")


def test_pages_show_the_files_of_a_running_task_and_the_use_of_space(client, cli, tmp_path):
    (tmp_path / "large").write_bytes(bytes(range(256)) * 12_000)
    cli("put", tmp_path / "large", "filler")
    cli(
        "submit", "--name", "writer", "--", "sh", "-c", "echo so far >md.log; echo begun; sleep 120"
    )
    job = json.loads(cli("status", "writer", "--json").splitlines()[0])["job"]
    try:
        with browser_page() as page:
            page.goto(link := client.dashboard_link)
            page.get_by_role("navigation", name="Pages").get_by_text("Storage").click()
            page.get_by_role("link", name="What uses the space?").click()
            expect(page.get_by_role("row", name="name:filler")).to_contain_text("2.93 MiB")

            page.goto(f"{link.partition('#')[0]}#/jobs/{job}/tasks/0")
            page.get_by_role("link", name="Show them as they are now").click()
            with page.expect_download() as download:
                page.get_by_role("row", name="md.log").get_by_role("button").click()
            assert pathlib.Path(download.value.path()).read_text() == "so far\n"
    finally:
        cli("cancel", "writer")


def test_a_job_shows_its_flow_and_its_tasks_by_sample(client):
    def submit(count):
        samples = {"sample": [HTML, *(f"s{it}" for it in range(count))]}
        first = client.submit_command(
            ["echo", "of {sample}"], params=samples, name="before", reuse="rows"
        )
        client.submit_command(["true"], after_each=first, name="behind").wait()

    submit(29)
    submit(30)
    with browser_page() as page:
        page.goto(link := client.dashboard_link)
        page.get_by_role("link", name="behind").first.click()
        page.locator(".flow").get_by_role("link", name="before").click()
        expect(page.locator(".flow [aria-current]")).to_contain_text("31 of 31 done, 30 reused")
        expect(page.locator(".results .result").nth(1)).to_have_text(f"of {HTML}")
        page.get_by_label("Search the tasks").press_sequentially("S2", delay=50)
        expect(page.locator(".results tbody tr")).to_have_count(11)
        expect(page.locator(".results").get_by_text("reused")).to_have_count(10)
        expect(page.get_by_label("Search the tasks")).to_be_focused()
        page.goto(f"{link.partition('#')[0]}#/cluster")
        expect(page.locator("td.machine").last).to_contain_text("GiB", timeout=20_000)


def test_the_page_of_a_flow_has_its_steps_and_tells_blocked_from_failed(client, tmp_path):
    file = tmp_path / "flow.toml"
    file.write_text(
        'flow = "paged"\n[[job]]\nname = "make"\nparam = "s=a,b"\nshell = "test {s} = a # <b>"\n'
        '[[job]]\nname = "copy"\nrows = "make"\ninput = "i=job:make/stdout"\nshell = "cat {input:i}"\n'
    )
    with pytest.raises(remuda.ClusterError):
        client.submit_flow(file).wait(60)
    with browser_page() as page:
        page.goto(client.dashboard_link)
        page.get_by_role("navigation", name="Pages").get_by_text("Jobs").click()
        page.get_by_role("link", name="paged", exact=True).click()
        make, copy = (page.locator(".graph tbody tr").nth(row) for row in range(2))
        expect(make).to_contain_text("test {s} = a # <b>")
        expect(make).to_contain_text("1 of 2 done, 1 failed")
        expect(make).to_contain_text("MiB")
        expect(copy.locator(".badge")).to_have_text("blocked")
        expect(copy.locator("path")).to_have_count(1)
        page.get_by_role("link", name="s=b").click()
        expect(page.locator("h1")).to_contain_text("1")
