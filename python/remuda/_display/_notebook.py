"""What notebooks need: HTML for clients, clusters and jobs, and threads that belong to no cell."""

from __future__ import annotations

import html
import threading
from collections.abc import Mapping
from typing import Callable

from .._errors import RemudaError


class Daemon(threading.Thread):
    """A background thread whose output appears in the cell that runs at that time.

    ipykernel 6 patches `Thread.run` to tie a thread to the cell that started it, and the tie passes
    to later threads with the same identifier. This class has a `run` of its own.
    """

    def __init__(self, name: str, work: Callable[..., None], *arguments: object) -> None:
        super().__init__(name=name, daemon=True)
        self._work, self._arguments = work, arguments

    def run(self) -> None:
        self._work(*self._arguments)


def table(columns: Mapping[str, object]) -> str:
    head = "".join(f"<th>{html.escape(name)}</th>" for name in columns)
    row = "".join(f"<td>{html.escape(str(value))}</td>" for value in columns.values())
    return f"<table><tr>{head}</tr><tr>{row}</tr></table>"


def bar(ended: int, total: int) -> str:
    percent = 100 * ended // total if total else 100
    return f'<progress value="{ended if total else 1}" max="{total or 1}"></progress> {percent} %'


def text(lines: str) -> str:
    return f"<pre>{html.escape(lines)}</pre>" if lines else ""


def titled(title: str, body: Callable[[], str]) -> str:
    """Returns a title with the body, or with the reason why the cluster does not provide it."""
    try:
        shown = body()
    except RemudaError as error:
        shown = text(str(error))
    return f"<div><strong>{html.escape(title)}</strong>{shown}</div>"
