"""What the native module returns about jobs and files. `src/records.rs` fills these by name."""

from typing import NamedTuple


class Summary(NamedTuple):
    id: str
    name: str
    state: str
    total: int
    done: int
    failed: int
    running: int
    submitted_us: int
    owner: str

    @property
    def is_active(self) -> bool:
        return self.state in ("queued", "running")


class Outcome(NamedTuple):
    """The common outcome of the tasks from `start` up to `end`."""

    start: int
    end: int
    state: str
    cause: str
    exit_code: int


class Listed(NamedTuple):
    """An entry of a folder. Only a file has a `length` and a `uuid`."""

    name: str
    kind: str
    length: int
    uuid: str
    mode: int = 0


class DebuggedCall(NamedTuple):
    job: str
    origin: int
    python: str
    program: bytes
    item: bytes
    variables: list[tuple[str, str]]
    checkpoint: str | None
    notes: list[str]
