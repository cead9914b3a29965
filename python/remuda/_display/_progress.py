"""The bar of `Job.wait(progress=True)`."""

from __future__ import annotations

import contextlib
import dataclasses
import sys
from typing import Any, Callable

from .._status import Status


def display(stack: contextlib.ExitStack, name: str | None, total: int) -> Callable[[Status], None]:
    """Shows a bar until the stack closes. Returns the function that updates it."""
    ipython: Any = sys.modules.get("IPython")
    if ipython and hasattr(ipython.get_ipython(), "kernel"):
        handle = ipython.display.display(display_id=True)
        shown: list[Status] = []

        def update_cell(status: Status) -> None:
            if shown != [status]:
                # Asking for the reasons would take longer than a tick.
                (handle.update if shown else handle.display)(
                    dataclasses.replace(status, _explain=str, _obstacles=str)
                )
                shown[:] = [status]

        return update_cell
    try:
        from tqdm import tqdm
    except ImportError as error:
        raise ImportError("progress=True needs tqdm: pip install tqdm") from error
    bar = stack.enter_context(tqdm(total=total, desc=name, unit="task", miniters=0))

    def update_bar(status: Status) -> None:
        bar.set_postfix(failed=status.failed, running=status.running, refresh=False)
        bar.update(status.done + status.failed - bar.n)

    return update_bar
