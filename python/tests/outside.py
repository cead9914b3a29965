"""A cluster in a network without routes, with mock servers and images made by hand."""

import contextlib
import ctypes
import hashlib
import http.server
import io
import json
import os
import platform
import re
import shutil
import ssl
import subprocess
import sys
import tarfile
import tempfile
import threading
from pathlib import Path

import pytest

CLONE_NEWNET = 0x40000000
PROCESSOR = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
KEYS = {"AWS_ACCESS_KEY_ID": "planted-id", "AWS_SECRET_ACCESS_KEY": "planted-secret"}


def short_or_long(short, long):
    """The number of seeds for `make test`, or for `make test-long`."""
    return long if "REMUDA_LONG" in os.environ else short


def require(prerequisite, is_met):
    if not is_met:
        assert prerequisite not in os.environ.get("REMUDA_REQUIRE", "")
        pytest.skip(f"needs {prerequisite}")


@contextlib.contextmanager
def without_routes():
    """Moves this thread, and all that it starts, into a network that has only loopback."""
    libc = ctypes.CDLL(None)
    with open("/proc/thread-self/ns/net") as before:
        require("netns", libc.unshare(CLONE_NEWNET) == 0)
        try:
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True, timeout=10)
            yield
        finally:
            libc.setns(before.fileno(), CLONE_NEWNET)


class Site(contextlib.ExitStack):
    """A folder with a cluster and a certificate that its workers trust."""

    def __init__(self):
        super().__init__()
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.folder.chmod(0o755)
        self.cluster = str(self.folder / ".remuda")
        self.env = {
            "PATH": f"{self.folder}/bin:{os.path.dirname(sys.executable)}:{os.environ['PATH']}",
            "HOME": str(self.folder),
            "XDG_RUNTIME_DIR": str(self.folder),
            "REMUDA_SEARCH_ROOT": str(self.folder),
            "REMUDA_CLUSTER": self.cluster,
            "SSL_CERT_FILE": str(self.folder / "certificate.pem"),
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        self.certify("certificate.pem")

    def certify(self, name):
        self.run(
            "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=test "
            "-addext subjectAltName=IP:127.0.0.1 "
            f"-keyout {name}.key -out {name}"
        )

    def start_cluster(self, flags="--workers 1 --slots 2", before=""):
        self.callback(self.run, "remuda dev stop")
        self.run(f"{before} remuda dev --detach --masters 1 --storage 1 {flags}")

    def start_closed(self, before="", **settings):
        """Starts a closed cluster whose worker has these settings. Its tasks run as `nobody`."""
        self.start_cluster("--workers 0 --tcp 7000 --closed")
        line = self.run("mkdir -m 777 own; remuda invite worker")
        variables = " ".join(f"REMUDA_WORKER_{name.upper()}={it}" for name, it in settings.items())
        own = "-u REMUDA_CLUSTER REMUDA_NODE_DATA=own/worker REMUDA_NODE_LISTEN=tcp://127.0.0.1:0"
        worker = self.start(f"exec {before} env {own} {variables} {line} 2>own/log")
        self.callback(worker.wait, 30)
        self.callback(worker.terminate)

    def start(self, line):
        pipe = subprocess.PIPE
        process = subprocess.Popen(
            ["bash", "-ec", line],
            cwd=self.folder,
            env=self.env,
            text=True,
            stdout=pipe,
            stderr=pipe,
            start_new_session=True,
        )
        self.callback(process.wait, 30)
        self.callback(lambda: process.poll() is None and os.killpg(process.pid, 9))
        return process

    def run(self, line, fails=False):
        process = self.start(line)
        stdout, self.stderr = process.communicate(timeout=300)
        assert bool(process.returncode) == fails, stdout + self.stderr
        return stdout.strip()

    def task(self, rest, fails=False):
        """Runs a job, and returns what its tasks have printed."""
        job = self.run(f"remuda submit {rest}")
        return self.run(
            f"remuda wait {job} >&2 || end=$?; remuda logs {job} 2>&1; exit $end", fails
        )

    def refuses(self, source, words):
        self.run(f"remuda put {source} half", fails=True)
        assert words in self.stderr
        assert "planted" not in self.stderr
        assert "half" not in self.run("remuda ls")

    def set_keys(self, bucket, endpoint, **changes):
        keys = {**KEYS, "AWS_ENDPOINT_URL": endpoint, **changes}
        variables = " ".join(f"{name}={value}" for name, value in keys.items())
        self.run(f"{variables} remuda secret set s3://{bucket} --from-environment")

    def serve(self, answer, certificate="certificate.pem"):
        """Starts a server, and returns its URL. `answer` takes a `Request`."""
        handler = type(
            "Handler",
            (Request,),
            dict.fromkeys(("do_GET", "do_HEAD", "do_PUT", "do_DELETE"), answer),
        )
        server = self.enter_context(Server(("127.0.0.1", 0), handler))
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(self.folder / certificate, self.folder / f"{certificate}.key")
            server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        self.callback(server.shutdown)
        return f"http{'s' if certificate else ''}://127.0.0.1:{server.server_port}"

    def save(self, name, *layers, **settings):
        """Writes an image as `docker save` does."""
        names = [f"{at}/layer.tar" for at in range(len(layers))]
        manifest = json.dumps([{"Config": "config.json", "Layers": names}]).encode()
        files = {"manifest.json": manifest, "config.json": configuration(layers, **settings)}
        (self.folder / name).write_bytes(layer({**files, **dict(zip(names, layers))}))


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 64

    def handle_error(self, request, address):
        if not isinstance(sys.exc_info()[1], OSError):
            super().handle_error(request, address)


class Request(http.server.BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def reply(self, status, body=b"", most=None, **headers):
        self.send_response(status)
        for name, value in {"Content_Length": len(body), **headers}.items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else body[:most])

    def send_file(self, content, most=None):
        """Answers with an ETag and ranges, but ignores If-Match."""
        headers = {"ETag": f'"{digest(content)}"', "Last_Modified": self.date_time_string(0)}
        if not (wanted := re.match(r"bytes=(\d+)-(\d*)", self.headers.get("Range", ""))):
            return self.reply(200, content, most, **headers)
        first, last = int(wanted[1]), int(wanted[2] or len(content) - 1)
        headers["Content_Range"] = f"bytes {first}-{last}/{len(content)}"
        return self.reply(206 if content else 416, content[first : last + 1], most, **headers)


def digest(content):
    return "sha256:" + hashlib.sha256(content).hexdigest()


def link(target, kind=tarfile.SYMTYPE):
    return {"type": kind, "linkname": target}


FOLDER = {"type": tarfile.DIRTYPE}


def layer(entries):
    """Returns a tar. A value is the content of a file, or the fields of another entry."""
    with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w") as archive:
        for name, value in entries.items():
            is_file, entry = isinstance(value, bytes), tarfile.TarInfo(name)
            fields = {"size": len(value)} if is_file else value
            for field, it in {"mode": 0o755, "mtime": 10**9, **fields}.items():
                setattr(entry, field, it)
            archive.addfile(entry, io.BytesIO(value) if is_file else None)
    # skopeo drops any further padding when it makes chunks, and with it breaks the digest.
    return packed.getvalue()[: archive.offset]


def configuration(layers, processor=PROCESSOR, variables=(), digests=None):
    rootfs = {"type": "layers", "diff_ids": digests or [digest(it) for it in layers]}
    fields = {"os": "linux", "architecture": processor, "config": {"Env": variables}}
    return json.dumps({**fields, "rootfs": rootfs}).encode()


def libraries(*paths):
    listed = subprocess.run(["ldd", *paths], capture_output=True, text=True, timeout=60).stdout
    return {it[1:]: Path(it).read_bytes() for it in re.findall(r"(/\S+) \(0x", listed)}


def programs():
    """Returns a layer with some programs of this machine."""
    paths = [Path(shutil.which(it)) for it in ("sh", "cat", "ls", "id", "sleep", "wc", "tail")]
    return layer({**{f"bin/{it.name}": it.read_bytes() for it in paths}, **libraries(*paths)})


# Each way in which a layer changes those below it.
CHANGES = [
    layer({
        "a": FOLDER, "a/gone": b"1", "a/kept": b"2", "a/twin": link("a/kept", tarfile.LNKTYPE),
        "b": FOLDER, "b/old": b"3", "b/in": FOLDER, "b/in/old": b"4", "c": link("/a"), "d": link("a"),
        "e": b"5", "f": FOLDER, "f/old": b"6", "g": {**FOLDER, "mode": 0o555}, "n" * 200: b"",
    }),
    layer({
        "/": FOLDER, "a/.wh.gone": b"", "a/kept": b"7", "b/in/new": b"8", "b/.wh..wh..opq": b"",
        "c/through": b"9", "d": FOLDER, "d/.wh..wh..opq": b"", "e": FOLDER, "f": b"10",
        "g/new": link("/a/twin", tarfile.LNKTYPE), ".wh.never": b"", "é x": b"11",
    }),
]  # fmt: skip
