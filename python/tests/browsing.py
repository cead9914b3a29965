"""Drives the dashboard with the machine's Chromium."""

import contextlib
import shutil

import pytest
from playwright.sync_api import expect, sync_playwright

expect.set_options(timeout=60_000)


@contextlib.contextmanager
def browser_page(**options):
    """Yields a page. An error of its scripts, or a breach of its policy, fails the test."""
    chromium = shutil.which("chromium") or pytest.skip("Chromium is not installed")
    # No name resolves, so Chromium reaches nothing but loopback.
    offline = ["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
    errors = []

    def note(message):
        if message.type == "error" and "Failed to load resource" not in message.text:
            errors.append(message.text)

    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(
            executable_path=chromium, args=offline, timeout=120_000
        )
        page = browser.new_page(**options)
        page.set_default_timeout(60_000)
        page.on("pageerror", lambda error: errors.append(error.stack))
        page.on("console", note)
        yield page
    assert errors == []
