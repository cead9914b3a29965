"""Cuts a slice of an Arrow table loose from the rest, whose buffers its pickle would have."""

from __future__ import annotations

import sys
from typing import Any


def is_data(kind: type) -> bool:
    if kind.__module__ != "pyarrow.lib":
        return False
    arrow = sys.modules["pyarrow"]
    return issubclass(kind, (arrow.Table, arrow.RecordBatch, arrow.Array, arrow.ChunkedArray))


def _copied(value: Any) -> Any:
    arrow = sys.modules["pyarrow"]
    if isinstance(value, arrow.Array):
        return arrow.concat_arrays([value])
    if isinstance(value, arrow.ChunkedArray):
        return arrow.chunked_array(list(map(_copied, value.chunks)), value.type)
    return type(value).from_arrays(list(map(_copied, value.columns)), schema=value.schema)


def reduction(value: Any) -> Any:
    try:
        is_slice = value.get_total_buffer_size() > 1.25 * value.nbytes + 1024
        copy = _copied(value) if is_slice else None
    except (sys.modules["pyarrow"].ArrowException, TypeError):
        # Arrow cannot measure or copy some types.
        return NotImplemented
    return NotImplemented if copy is None else copy.__reduce_ex__(5)


def content(value: Any) -> object:
    """Returns what is equal for equal slices of different tables."""
    arrow = sys.modules["pyarrow"]
    if isinstance(value, (arrow.Table, arrow.RecordBatch)):
        # The notes of pandas have the length of the whole table, as that of its index.
        notes = dict(value.schema.metadata or {})
        if of_pandas := value.schema.pandas_metadata:
            for index in of_pandas["index_columns"]:
                if isinstance(index, dict) and len(
                    range(index["start"], index["stop"], index["step"])
                ) != len(value):
                    index["stop"] = None
            notes[b"pandas"] = of_pandas
        return len(value), value.schema.remove_metadata(), notes, value.columns
    table = arrow.table([_copied(value)], names=[""])
    sink = arrow.BufferOutputStream()
    with arrow.ipc.new_stream(sink, table.schema) as writer:
        writer.write_table(table)
    return memoryview(sink.getvalue())
