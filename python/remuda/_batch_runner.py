"""Runs the calls of a map with `batch`. Each row is a task, and the function gets many at once."""

from __future__ import annotations

import os
import pathlib
import types
from collections.abc import Collection
from pickle import dumps, loads
from typing import Any

from . import _once, _task
from ._errors import NotPicklable
from ._on_worker._parcels import PACKED_BYTES, RESULT, Outcome
from ._on_worker._rows import as_list
from ._packing._constant import ATOMS
from ._runner import Runner


class WrongResult(Exception):
    """Holds an error of the whole batch. Smaller batches could hide it."""


class BatchRunner(Runner):
    takes_lists = True
    # The index and the item of a row that has succeeded.
    _good_row: tuple[int, bytes] | None = None

    def call_here(self, index: int, item: bytes) -> Any:
        return self._call_with_lists([self._arguments(index, item)])[0]

    def call_together(self, first: int, items: list[bytes]) -> list[Outcome] | None:
        """Calls the function once for a batch. Returns None if only smaller ones can show the bad row."""
        rows, refused = self._batch_arguments(first, items)
        try:
            called = [row for row in rows if row] if refused else rows
            values = self._call_with_lists(called) if called else []
            for position, refusal in refused.items():
                values.insert(position, refusal)
            outcomes = self._batch_outcomes(values)
            if not self._can_stand(outcomes, refused.keys(), first, items):
                outcomes = []
        except WrongResult as wrong:
            self._drop_outputs(set())
            outcomes = [self._failed(refused.get(row, wrong.args[0])) for row in range(len(rows))]
        except BaseException as error:
            outcomes = [self._failed(error)] if len(rows) == 1 else []
            if self._has_begun and self._health.note_failure(self._scripts.values()):
                self._agent.is_spent = not self._still_works()
        if _task.observer:
            outcomes = _task.observer.end_batch(outcomes, rows, self._pickles(first, items))
        return outcomes or None

    def _pickles(self, first: int, items: list[bytes]) -> bytes:
        return b"".join(items if self._items is None else self._items[first : first + len(items)])

    def _can_stand(
        self, outcomes: list[Outcome], refused: Collection[int], first: int, items: list[bytes]
    ) -> bool:
        """Returns false if a failed row may have harmed the others."""
        good = [row for row, it in enumerate(outcomes) if isinstance(it, bytes) or not it[0]]
        if good:
            self._good_row = first + good[0], items[good[0]]
        has_failures = len(good) + len(refused) < len(outcomes)
        # Nothing says to which row they belong, and that row may later be reused without the others.
        unnamed = sorted(self._outputs())
        if unnamed and not has_failures:
            text = (
                f"a batch has written {unnamed[0].name!r} into its outputs, but no row returns it"
            )
            raise WrongResult(ValueError(f"{text}: put its pathlib.Path into its row's result"))
        if has_failures and _once.models():
            self._agent.is_spent = not self._still_works()
        return len(outcomes) == 1 or not (unnamed or self._agent.is_spent)

    def _outputs(self) -> set[pathlib.Path]:
        paths = pathlib.Path(self._agent.outputs).rglob("*") if self._agent.has_outputs else ()
        return {path for path in paths if path.is_symlink() or not path.is_dir()}

    def _drop_outputs(self, kept: set[pathlib.Path]) -> None:
        for path in self._outputs() - kept:
            path.unlink()

    def _batch_arguments(
        self, first: int, items: list[bytes]
    ) -> tuple[list[Any], dict[int, BaseException]]:
        """Returns the arguments of each row. One that has none is empty, and has an exception."""
        if self._numbers and not self._header["sources"]:
            return list(zip(self._numbers[first : first + len(items)])), {}
        try:
            # Items may name the classes of the script.
            self._script(self._header["setup"])
        except BaseException as error:
            return [()] * len(items), dict.fromkeys(range(len(items)), error)
        rows = []
        refused = {}
        for position, item in enumerate(items):
            try:
                rows.append(self._arguments(first + position, item))
            except BaseException as error:
                rows.append(())
                refused[position] = error
        return rows, refused

    def _call_with_lists(self, rows: list[Any]) -> list[Any]:
        self._has_begun = False
        if len(set(map(len, rows))) > 1 or not rows[0]:
            raise WrongResult(
                TypeError("the rows of a batch need equally many arguments, and at least one")
            )
        script = self._script(self._header["setup"])
        function = script.function(self._header["function"])[0]
        values = self._call_in(script, function, list(map(list, zip(*rows))), {})
        if type(values) is types.GeneratorType:
            values = list(values)
        while _task.before_end:
            _task.before_end.pop()()
        try:
            values = as_list(values, "a batch")
        except TypeError as error:
            raise WrongResult(error) from None
        if len(values) != len(rows):
            text = (
                f"the function has returned {len(values)} results for a batch of {len(rows)} rows"
            )
            raise WrongResult(ValueError(f"{text}: return one for each row, in their order"))
        return list(values)

    def _still_works(self) -> bool:
        """Tries a row that has worked before. That takes less time than building a model again."""
        if not self._good_row:
            return False
        outputs = self._outputs()
        try:
            (value,) = self._call_with_lists([self._arguments(*self._good_row)])
            return not isinstance(value, BaseException)
        except BaseException:
            return False
        finally:
            self._drop_outputs(outputs)

    def _batch_outcomes(self, values: list[Any]) -> list[Outcome]:
        if ATOMS.issuperset(map(type, values)):
            pickles: list[Outcome] = [dumps(value, 5) for value in values]
            if max(map(len, pickles), default=0) <= PACKED_BYTES:
                return pickles
        moved: set[str] = set()
        outcomes = [self._row_outcome(value, moved) for value in values]
        for name in moved:
            os.unlink(os.path.join(self._agent.outputs, name))
        return outcomes

    def _row_outcome(self, value: Any, moved: set[str]) -> Outcome:
        """A row takes along the outputs that it names, and adds them to `moved`."""
        if isinstance(value, BaseException):
            return self._failed(value)
        try:
            outcome = self._pickled(value)
        except NotPicklable as error:
            return self._failed(error)
        if not (files := self._pickler and self._pickler.named_files()):
            return outcome
        if shared := moved & files.keys():
            text = f"two rows of a batch return the output {min(shared)!r}"
            raise WrongResult(
                ValueError(f"{text}: they have one folder, so give each its own name")
            )
        moved.update(files)
        return False, {**files, **({RESULT: outcome} if isinstance(outcome, bytes) else outcome[1])}


def runner_of(agent: _task.Agent, program: bytes, may_observe: bool = True) -> Runner:
    """Returns the runner for a job. The agent calls it."""
    kind = BatchRunner if b"batch" in program and loads(program).get("batch") else Runner
    return kind(agent, program, may_observe)
