"""The main program of a warm interpreter: runs the calls that its worker sends.

The worker carries this file, so both ends of the socket are one build. See wire.rs for the
messages. The job carries the package `remuda`, whose `Runner` unpickles and calls. Stored jobs rely
on the public members of `Agent`, so these never change. The `Runner` of release 0.2.0 has only `call`.
"""

from __future__ import annotations

import contextlib
import faulthandler
import functools
import importlib
import mmap
import os
import resource
import select
import shutil
import signal
import struct
import sys
import threading
import warnings
import weakref
from time import monotonic_ns, process_time_ns, sleep
from typing import Any, Callable

HEAD = struct.Struct("<cI")
BATCH = struct.Struct("<QIQQ")
END = struct.Struct("<cIQQQ")
OUTPUT = struct.Struct("<IQ?")
USAGE_BYTES = END.size - HEAD.size

# A shorter call cannot have started a process, so the agent saves the system calls that look.
BRIEF_NS = 20_000

# The modification time of a clean folder. Any change sets another.
CLEAN = (1, 1)

# The functions in which a thread waits for work. Later calls may give it some.
WAITS_FOR_WORK = {("thread.py", "_worker"), ("pool.py", "worker"), ("queue.py", "get")}


class Strays:
    """Keeps the threads that calls have left at work out of the standard output of later calls.

    What they write past Python's stream cannot be told apart, so that gets a warning.
    """

    def __init__(self) -> None:
        # Each with the number of bytes that it had written when the last call ended.
        self.threads: dict[threading.Thread, int] = {}
        # True if one has written anywhere during the last call.
        self.have_written = False
        # The bytes that other threads have printed through Python's stream since the last hand-over.
        self.own_bytes = 0
        self._stream: Any = sys.stdout
        self._buffer: Any = self._stream.buffer
        self._write = self._buffer.write
        self._has_warned = False

    def look(self) -> None:
        """Finds them at the end of a call."""
        before, own = self.threads, threading.current_thread()
        self.have_written = any(written_bytes(it) != count for it, count in before.items())
        frames = sys._current_frames()
        self.threads = {
            it: written_bytes(it)
            for it in threading.enumerate()
            if it is not own and is_at_work(frames.get(it.ident or 0))
        }
        self._has_warned = False
        # Handlers of `logging` hold the stream itself, so another object in its place would not do.
        with contextlib.suppress(OSError, ValueError):
            self._stream.reconfigure(write_through=bool(self.threads))
        self._buffer.write = self._divert if self.threads else self._write

    def _divert(self, data: bytes) -> int:
        if threading.current_thread() not in self.threads:
            count = int(self._write(data))
            self.own_bytes += count
            return count
        if not self._has_warned:
            self._has_warned = True
            self._warn("so that text goes to the standard error of a later call")
        return os.write(2, data)

    def check(self, printed_bytes: int) -> None:
        """Warns if a call's standard output has bytes that may be theirs."""
        if printed_bytes > self.own_bytes:
            self._warn("it seems, so a later call's standard output may have that text")

    def _warn(self, effect: str) -> None:
        advice = "Join the thread, or end it with options(fresh=True)"
        text = f"a thread prints after its call has ended, {effect}. {advice}"
        warnings.showwarning(RuntimeWarning(text), RuntimeWarning, "remuda", 0)


def written_bytes(thread: threading.Thread) -> int:
    """Returns a new number if the thread has ended, or if the kernel does not count."""
    with contextlib.suppress(OSError), open(f"/proc/self/task/{thread.native_id}/io") as file:
        return int(file.read().split()[3])
    return -monotonic_ns()


def is_at_work(frame: Any) -> bool:
    while frame and frame.f_code.co_filename == threading.__file__:
        frame = frame.f_back
    place = frame and (os.path.basename(frame.f_code.co_filename), frame.f_code.co_name)
    return place not in WAITS_FOR_WORK


class Agent:
    """One interpreter's connection to its worker, and the facts of the current call."""

    def __init__(self, memory_bytes: int, flush_c: Callable[[], object]) -> None:
        self.job = ""
        self.index = 0
        self.attempt = 0
        self.outputs = os.environ["REMUDA_OUTPUTS"]
        self.progress = os.environ["REMUDA_PROGRESS"]
        # Set this to have the worker collect the folder of outputs after the call.
        self.has_outputs = False
        # Set this to make the current call the interpreter's last.
        self.is_spent = False
        # The secret texts, the longest first.
        self.hidden: list[bytes] = []
        # Counts calls; it is odd while the worker answers requests.
        self._serial = 0
        self._loans = 0
        self._early: tuple[bytes, bytes] | None = None
        self._lock = threading.Lock()
        # Each path of the batch, with the only call that has asked for it, or None if several have.
        self._paths: dict[tuple[str, int, bool], tuple[str, int | None]] = {}
        self._pid = os.getpid()
        self._socket = os.dup(0)
        self._reader = open(self._socket, "rb", closefd=False)  # noqa: SIM115
        nothing = os.open(os.devnull, os.O_RDONLY)
        os.dup2(nothing, 0)
        os.close(nothing)
        # The streams are pipes. They are empty when all their bytes are in these two files.
        self._pipes = (os.dup(1), os.dup(2))
        *self._files, self._mark = (
            os.open(os.path.join(os.path.dirname(__file__), name), os.O_RDWR)
            for name in ("stdout", "stderr", "printed")
        )
        # This byte is set before anything leaves a pipe.
        self._printed = mmap.mmap(self._mark, 1, prot=mmap.PROT_READ)
        self._flush_c = flush_c
        self._streams = sys.stdout, sys.stderr
        # The streams that calls have put in their place. A module may go on writing to its own.
        self._replacements: list[weakref.ref[Any]] = []
        self._unwritten = select.poll()
        for pipe in self._pipes:
            self._unwritten.register(os.open(f"/proc/self/fd/{pipe}", os.O_RDONLY), select.POLLIN)
        # The writing end of a pipe is never readable, but a file that a call has put there is.
        for stream in (1, 2):
            self._unwritten.register(stream, select.POLLIN)
        self._scratch = os.open(".", os.O_RDONLY)
        self._scratch_path = os.getcwd()
        self._outputs = os.dup(self._scratch)
        self._peak = self._least_peak = 0
        self._cpu = 0
        self._calls_left = int(os.environ.get("_REMUDA_MAX_CALLS", -1))
        # Without a limit, an interpreter may have the machine's memory divided by its CPUs.
        machine = os.sysconf("SC_PHYS_PAGES") * resource.getpagesize()
        self._memory_bytes = memory_bytes or machine // (os.cpu_count() or 1)
        self._first_bytes = 0
        self._kept_children: set[str] = set()
        self._strays = Strays()

    def path(self, file: str, length: int, is_tree: bool) -> str:
        """Returns the path of a stored file or tree. It is valid until the call ends."""
        key = (file, length, is_tree)
        with self._lock:
            known = self._paths.get(key)
            # A second call asks again, so that the worker knows which files calls share.
            if known is None or known[1] not in (None, self.index):
                request = bytes.fromhex(file.replace("-", "")) + struct.pack("<Q?", length, is_tree)
                path = os.fsdecode(self._ask(b"F", request))
                known = self._paths[key] = (path, self.index if known is None else None)
            return known[0]

    def results(self, job: str, start: int, end: int) -> list[dict[str, Any]]:
        """Returns the files of task `start` of another job, and of some tasks up to `end`.

        A file is its bytes, or the arguments for `path`.
        """
        with self._lock:
            reply = self._ask(
                b"R", bytes.fromhex(job.replace("-", "")) + struct.pack("<QQ", start, end)
            )
        tasks, at = [], 0
        while at < len(reply):
            files: dict[str, Any] = {}
            count, at = int.from_bytes(reply[at : at + 4], "little"), at + 4
            for _ in range(count):
                name_length, length, is_stored = OUTPUT.unpack_from(reply, at)
                name = at + OUTPUT.size
                content = name + name_length
                at = content + (16 if is_stored else length)
                data = reply[content:at]
                files[os.fsdecode(reply[name:content])] = (
                    (data.hex(), length, False) if is_stored else data
                )
            tasks.append(files)
        return tasks

    def keep_children(self) -> None:
        """Lets the present child processes outlive calls."""
        self._kept_children = children()

    def lend(self) -> int:
        """Lends the call's slot to other calls. Returns a token for `reclaim`."""
        with self._lock:
            if self._serial % 2 == 0:
                # A thread has outlived its call.
                return -1
            if self._loans == 0:
                self._ask(b"L", b"")
            self._loans += 1
            return self._serial

    def reclaim(self, token: int) -> None:
        """Ends a loan. The end of the call ends all loans."""
        with self._lock:
            if token == self._serial:
                self._loans -= 1
                if self._loans == 0:
                    self._send(b"U")

    def _send(self, kind: bytes, body: bytes = b"") -> None:
        self._write(HEAD.pack(kind, len(body)) + body)

    def _write(self, data: bytes) -> None:
        while data:
            data = data[os.write(self._socket, data) :]

    def _receive(self) -> tuple[bytes, bytes]:
        head = self._reader.read(HEAD.size)
        if len(head) < HEAD.size:
            os._exit(0)
        kind, length = HEAD.unpack(head)
        return kind, self._reader.read(length)

    def _ask(self, kind: bytes, body: bytes) -> bytes:
        if self._serial % 2 == 0 or os.getpid() != self._pid:
            raise RuntimeError("only the process of a running call can ask its worker")
        self._send(kind, body)
        kind, body = self._receive()
        if kind == b"B":
            # The worker sends the first batch while the job's function is being loaded.
            self._early = (kind, body)
            kind, body = self._receive()
        if kind != b"Y":
            raise RuntimeError(body.decode())
        return body

    def serve(self, runner_of: Callable[[Agent, bytes], Any]) -> None:
        """Runs calls until the worker closes the socket."""
        self._clean()
        self._send(b"S")
        runner: Any = None
        while True:
            kind, body = self._early or self._receive()
            self._early, self._paths = None, {}
            if kind == b"J":
                self.job, runner = body[:36].decode(), None
                self._serial += 1
                runner = runner_of(self, body[36:])
                with self._lock:
                    self._serial += 1
                    self._loans = 0
                    self._send(b"P")
            elif kind == b"H":
                self.hidden = sorted(filter(None, body.split(b"\0")), key=len, reverse=True)
            elif getattr(runner, "takes_lists", False):
                self._run_together(runner, body)
            else:
                self._run_batch(runner, body)

    def _run_batch(self, runner: Any, body: bytes) -> None:
        call = runner.call
        first, count, self.attempt, deadline = BATCH.unpack_from(body)
        offsets = struct.unpack_from(f"<{count + 1}Q", body, BATCH.size)
        base = BATCH.size + 8 * (count + 1) - offsets[0]
        unwritten, printed = self._unwritten.poll, self._printed
        stdout, stderr = self._streams
        flush, flush_errors, flush_c = stdout.flush, stderr.flush, self._flush_c
        write, lock = os.write, self._lock
        self._restore_streams()
        self._reset_peak()
        self._cpu = cpu_ns()
        began = monotonic_ns()
        for number in range(count):
            # The worker gives away the calls that have not begun by the deadline. This clock is read
            # after the last result is written, so both sides agree on which those are.
            if number and began > deadline:
                self._send(b"X", struct.pack("<Q", deadline))
                return
            self.index = index = first + number
            self._serial += 1
            result = call(index, body[base + offsets[number] : base + offsets[number + 1]])
            wall = cpu = monotonic_ns() - began
            is_spent = False
            if wall > BRIEF_NS:
                cpu, is_spent = self._inspect()
            else:
                self._cpu += cpu
            self._calls_left -= 1
            if not self._calls_left:
                is_spent = True
            flush_c()
            if self._replacements or sys.stdout is not stdout or sys.stderr is not stderr:
                self._take_back_streams()
            try:
                flush()
                flush_errors()
            except (OSError, ValueError):
                # The call closed one of its streams.
                is_spent = True
                self._take_back_streams()
            if wall > BRIEF_NS:
                self._restore_streams()
            is_plain = type(result) is bytes and not (is_spent or self.has_outputs)
            if is_plain and not (unwritten(0) or printed[0]):
                with lock:
                    self._serial += 1
                    self._loans = 0
                    size = USAGE_BYTES + len(result)
                    message = END.pack(b"V", size, wall, cpu, self._peak) + result
                    if (written := write(self._socket, message)) < len(message):
                        self._write(message[written:])
                os.fchdir(self._scratch)
            else:
                self._hand_over(runner, result, (wall, cpu), is_spent or self.is_spent)
            if self._peak > self._least_peak:
                result = None
                self._reset_peak()
            began = monotonic_ns()

    def _run_together(self, runner: Any, body: bytes) -> None:
        """Gives a whole batch to one call of the function. Its first row gets the streams."""
        self.index, count, self.attempt, _ = BATCH.unpack_from(body)
        offsets = struct.unpack_from(f"<{count + 1}Q", body, BATCH.size)
        base = BATCH.size + 8 * (count + 1) - offsets[0]
        items = [body[base + start : base + end] for start, end in zip(offsets, offsets[1:])]
        self._reset_peak()
        self._cpu = cpu_ns()
        began = monotonic_ns()
        self._serial += 1
        results = runner.call_together(self.index, items)
        wall = monotonic_ns() - began
        cpu, is_spent = self._inspect()
        self._calls_left -= 1
        self._take_back_streams()
        is_spent |= self.is_spent or not self._calls_left or any(it.closed for it in self._streams)
        with self._lock:
            self._serial += 1
            self._loans = 0
        if results is not None:
            self._report_rows(runner, results, (wall // count, cpu // count), is_spent)
        elif is_spent:
            # The worker divides the batch then too.
            os._exit(1)
        else:
            self._empty_pipes(is_spent=False)
            self._clean()
            self._send(b"D")

    def _report_rows(
        self, runner: Any, results: list[Any], times: tuple[int, int], is_spent: bool
    ) -> None:
        has_files = self.has_outputs or self._unwritten.poll(0) or self._printed[0]
        usage = END.pack(b"V", 0, *times, self._peak)[HEAD.size :]
        last_row = len(results) - 1 if is_spent else None
        messages: list[bytes] = []
        for row, result in enumerate(results):
            if type(result) is bytes and not has_files and row != last_row:
                messages += HEAD.pack(b"V", USAGE_BYTES + len(result)), usage, result
                continue
            self._write(b"".join(messages))
            messages.clear()
            # A hand-over ends a call of its own.
            self._serial += 1
            self._hand_over(runner, result, times, row == last_row)
            has_files = False
        self._write(b"".join(messages))
        os.fchdir(self._scratch)

    def flush(self) -> None:
        """Writes what C, the streams and their replacements hold."""
        self._flush_c()
        used: list[Any] = [
            *self._streams,
            *(it() for it in self._replacements),
            sys.stdout,
            sys.stderr,
        ]
        self._replacements = []
        for stream in {id(it): it for it in used}.values():
            # It may be closed or freed, or any object of the user.
            with contextlib.suppress(Exception):
                stream.flush()
                if stream not in self._streams:
                    self._replacements.append(weakref.ref(stream))

    def _take_back_streams(self) -> None:
        self.flush()
        sys.stdout, sys.stderr = self._streams
        # A replacement may have closed the descriptor when it was freed.
        self._restore_streams()

    def _restore_streams(self) -> None:
        """Takes back a `dup2`, by which calls silence libraries."""
        os.dup2(self._pipes[0], 1)
        os.dup2(self._pipes[1], 2)

    def _reset_peak(self) -> None:
        """Keeps the memory that earlier calls have freed out of the next call's peak."""
        with contextlib.suppress(OSError), open("/proc/self/clear_refs", "wb", 0) as file:
            file.write(b"5")
        self._peak = self._least_peak = peak_bytes()

    def _inspect(self) -> tuple[int, bool]:
        """Looks for traces of a call. Returns its CPU time, and whether it must be the last."""
        if os.getpid() != self._pid:
            # A forked child returned from the call.
            os._exit(0)
        strays = self._strays
        if strays.threads or strays.have_written or threading.active_count() > 1:
            strays.look()
        now = cpu_ns()
        cpu, self._cpu = max(now - self._cpu, 0), now
        peak = peak_bytes()
        has_grown = (peak > self._peak or not self._first_bytes) and self._has_grown()
        self._peak = peak
        try:
            # An observer would note each path.
            is_clean = (
                os.fstat(self._scratch).st_mtime == os.fstat(self._outputs).st_mtime == CLEAN[1]
            )
        except OSError:
            is_clean = False
        self.has_outputs |= not is_clean
        try:
            os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        except ChildProcessError:
            return cpu, has_grown
        return cpu, has_grown or not (self._kept_children and children() <= self._kept_children)

    def _has_grown(self) -> bool:
        """True if calls have left behind half of the memory that was free after the first one."""
        try:
            with open("/proc/self/statm", "rb") as file:
                _, resident, shared, *_ = map(int, file.read().split())
        except OSError:
            return False
        used = (resident - shared) * resource.getpagesize()
        self._first_bytes = first = self._first_bytes or used
        return used - first > max(self._memory_bytes - first, first // 4) // 2

    def _hand_over(self, runner: Any, result: Any, times: tuple[int, int], is_spent: bool) -> None:
        """Has the worker collect streams and files. `result` is bytes or (failed, files)."""
        has_failed, files = (False, {"result.pickle": result}) if type(result) is bytes else result
        if self._strays.have_written:
            self._empty_pipes(is_spent)
            self._strays.check(os.fstat(self._files[0]).st_size)
        files.update(getattr(runner, "last_files", dict)())
        try:
            for name, content in files.items():
                path = os.path.join(self.outputs, name)
                os.makedirs(os.path.dirname(path), exist_ok=True)
                with open(path, "xb") as file:
                    file.write(content)
        except OSError as error:
            sys.exit(f"remuda: cannot write the result of the call: {error}")
        self._empty_pipes(is_spent)
        with self._lock:
            self._serial += 1
            self._loans = 0
            flags = struct.pack("<??", has_failed, is_spent)
            self._write(END.pack(b"E", USAGE_BYTES + len(flags), *times, self._peak) + flags)
            self._receive()
        self._clean()

    def _empty_pipes(self, is_spent: bool) -> None:
        """Waits until the streams are in their files. A child of a spent call may write for ever."""
        self._restore_streams()
        while not is_spent and any(it[1] & select.POLLIN for it in self._unwritten.poll(0)):
            sleep(0.00002)

    def _clean(self) -> None:
        """Empties the streams and the working folder."""
        self.has_outputs, self._strays.own_bytes = False, 0
        if self._printed[0]:
            os.pwrite(self._mark, b"\0", 0)
        for file in self._files:
            os.ftruncate(file, 0)
        self._restore_streams()
        os.fchdir(self._scratch)
        os.makedirs(self.outputs, exist_ok=True)
        outputs = os.open(self.outputs, os.O_PATH)
        os.dup2(outputs, self._outputs, inheritable=False)
        os.close(outputs)
        for folder in (self.outputs, self._scratch_path, os.path.dirname(self.progress)):
            for entry in os.scandir(folder):
                if not entry.is_dir(follow_symlinks=False):
                    os.unlink(entry.path)
                elif entry.path != self.outputs:
                    shutil.rmtree(entry.path, ignore_errors=True)
            os.utime(folder, CLEAN)


def children() -> set[str]:
    found: set[str] = set()
    for thread in os.listdir("/proc/self/task"):
        with contextlib.suppress(OSError), open(f"/proc/self/task/{thread}/children") as file:
            found.update(file.read().split())
    return found


def cpu_ns() -> int:
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    return process_time_ns() + int((children.ru_utime + children.ru_stime) * 1e9)


def peak_bytes() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024


def keep_open(stream: Any) -> None:
    """Lets a stream outlive the wrappers that users put around its buffer, often for another encoding."""

    def detach() -> Any:
        stream.flush()
        return stream.buffer

    stream.detach, stream.buffer.close = detach, stream.buffer.flush


def print_lines_at_once() -> Callable[[], object]:
    """Makes Python and C write each line at once, so that a crash loses no output.

    Returns a function that writes the unfinished line of C, which would else go to a later call.
    """
    for stream in (sys.stdout, sys.stderr):
        stream.reconfigure(  # type: ignore[union-attr]
            encoding="utf-8", errors="backslashreplace", line_buffering=True
        )
    try:
        import ctypes

        libc = ctypes.PyDLL(None)
        stdout = ctypes.c_void_p.in_dll(libc, "stdout")
        libc.setvbuf(stdout, None, 1, ctypes.c_size_t(0))
        return functools.partial(libc.fflush, stdout)
    except (ImportError, OSError, ValueError):
        # C code then writes when its buffer is full.
        return lambda: None


def main() -> None:
    """The arguments are the job's version of Python and memory limit, then the folders of its code."""
    version, memory_bytes, *code = sys.argv[1:]
    found = "{}.{}".format(*sys.version_info)
    if found != version:
        sys.exit(f"it is Python {found}")
    del sys.argv[1:]
    sys.path[:1] = code
    flush_c = print_lines_at_once()
    keep_open(sys.stdout)
    keep_open(sys.stderr)
    # `exit()` closes it, and so would take it from the next calls.
    keep_open(sys.stdin)
    faulthandler.enable()
    # A call with checkpoints answers SIGTERM with a last one.
    if "REMUDA_CHECKPOINT" not in os.environ:
        # The worker sends SIGTERM at the time limit; the stack then shows where the call was.
        faulthandler.register(signal.SIGTERM, chain=True)
        # A pool ends its children with SIGTERM too.
        os.register_at_fork(after_in_child=lambda: faulthandler.unregister(signal.SIGTERM))
    from remuda._runner import Runner

    runner_of: Callable[[Agent, bytes], Any] = Runner
    # The jobs of releases before 0.5.0 lack this.
    with contextlib.suppress(ModuleNotFoundError):
        runner_of = importlib.import_module("remuda._batch_runner").runner_of
    Agent(int(memory_bytes), flush_c).serve(runner_of)


if __name__ == "__main__":
    main()
