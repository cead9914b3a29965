"""Checks against real servers and tools. `make test-remote` says which they need."""

import glob
import gzip
import http.client
import json
import os
import re
import signal
import socket
import sys
import sysconfig
import tarfile
import time
from pathlib import Path

import pytest
from outside import CHANGES, KEYS, Site, layer, libraries, link, programs, without_routes

import remuda
from remuda import _native

ENDPOINT = "http://127.0.0.1:9000"
KEY, SECRET = KEYS.values()
SERVERS = {
    "minio": f"env MINIO_ROOT_USER={KEY} MINIO_ROOT_PASSWORD={SECRET} MINIO_UPDATE=off "
    "minio server --address 127.0.0.1:9000 served",
    "seaweedfs": "weed server -ip=127.0.0.1 -ip.bind=127.0.0.1 -dir=served -s3 -s3.port=9000 "
    "-s3.config=keys.json -master.volumeSizeLimitMB=256 -volume.max=50",
}
NAMES = [
    "a+b",
    "c:d",
    "$e @f",
    "g(1).pdf",
    "100%",
    "%41",
    "h?i#j&<k>",
    "é/{index}",
    "l=1/m",
]


def await_port(port):
    deadline = time.monotonic() + 90
    while time.monotonic() < deadline:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return
        time.sleep(0.1)
    pytest.fail(f"nothing listens at port {port}")


def start_registry(site):
    tls = {"certificate": "certificate.pem", "key": "certificate.pem.key"}
    http, storage = {"addr": "127.0.0.1:5000", "tls": tls}, {"filesystem": {"rootdirectory": "r"}}
    (site.folder / "r.yml").write_text(
        json.dumps({"version": 0.1, "http": http, "storage": storage})
    )
    site.start("exec docker-registry serve r.yml >r.log 2>&1")
    await_port(5000)
    site.save("tools.tar", programs(), *CHANGES, variables=["A=one two"])
    site.run("skopeo copy docker-archive:tools.tar docker://127.0.0.1:5000/tools:1")


def kill_worker_in(site, until, verb):
    def is_running(job):
        return job["name"].startswith(verb) and job["running"]

    until(lambda: any(map(is_running, json.loads(site.run("remuda jobs --json")))))
    for process in json.loads(site.run("remuda dev status --json")):
        if process["name"].startswith("worker") and process["pid"]:
            os.kill(process["pid"], 9)


class TestS3:
    @pytest.fixture(scope="class", params=SERVERS)
    @classmethod
    def site(cls, request):
        with without_routes(), Site() as site:
            user = {"name": "a", "credentials": [{"accessKey": KEY, "secretKey": SECRET}]}
            keys = {"identities": [{**user, "actions": ["Admin", "Read", "Write", "List"]}]}
            (site.folder / "keys.json").write_text(json.dumps(keys))
            site.start(f"mkdir served; exec {SERVERS[request.param]} >server.log 2>&1")
            site.start_cluster("--workers 2 --slots 1")
            site.env |= {name.replace("AWS", "RCLONE_S3"): it for name, it in KEYS.items()}
            site.env |= {"RCLONE_S3_ENDPOINT": ENDPOINT, "RCLONE_S3_PROVIDER": "Minio"}
            site.env |= {**KEYS, "AWS_ENDPOINT_URL": ENDPOINT}
            await_port(9000)
            site.run("rclone mkdir :s3:lab")
            site.env["RCLONE_S3_NO_CHECK_BUCKET"] = "true"
            site.set_keys("lab", ENDPOINT)
            yield site

    def test_odd_names_and_sizes_go_both_ways(self, site):
        sizes = [0, 4 << 20, 16 << 20, (16 << 20) + 1, (36 << 20) + 1, *range(1, 1100)]
        for name, size in [*((it, 9) for it in NAMES), *((f"s/{it}", it) for it in sizes)]:
            (site.folder / "odd" / name).parent.mkdir(parents=True, exist_ok=True)
            (site.folder / "odd" / name).write_bytes(os.urandom(size))
        site.run("rclone copy odd :s3:lab/odd; remuda put s3://lab/odd odd")
        site.run("remuda get name:odd got; diff -r odd got")
        jobs = site.run("remuda jobs | wc -l")
        assert site.run("remuda put s3://lab/odd") == site.run("remuda put odd")
        assert site.run("remuda jobs | wc -l") == jobs
        site.run("remuda get name:odd s3://lab/out; rclone copy :s3:lab/out out; diff -r odd out")
        site.run("remuda get name:odd s3://lab/out/", fails=True)
        assert "--overwrite" in site.stderr
        site.run("remuda get name:odd/s/16777217 s3://lab/out/a+b --overwrite")
        site.run("remuda cat $(remuda put s3://lab/out/a+b) | cmp - odd/s/16777217")

    def test_the_marker_of_an_empty_folder_becomes_one(self, site):
        site.run(
            "rclone mkdir --s3-directory-markers :s3:lab/m/empty; : | rclone rcat :s3:lab/m/zero"
        )
        site.run("remuda get $(remuda put s3://lab/m/) m; test -f m/zero -a -d m/empty")

    def test_a_worker_of_a_closed_cluster_gathers_small_outputs(self, site):
        with Site() as other:
            other.start_closed()
            other.set_keys("lab", ENDPOINT)
            other.task(
                "--name small --array 1-99 -- sh -c 'head -c 60k /dev/urandom >$REMUDA_OUTPUTS/a'"
            )
            other.run("strace -fo trace -e recvfrom remuda get job:small s3://lab/small")
            assert 0 < int(other.run("awk '{ sum += $NF } END { print sum }' trace")) < 10**6
            other.run("remuda get job:small")
            site.run(f"rclone copy :s3:lab/small small; cmp small/98/a {other.folder}/small/98/a")
            other.run("remuda get job:small/0/absent s3://lab/absent", fails=True)
            assert "no output" in other.stderr

    def test_an_export_goes_on_after_its_uploads_were_completed(self, site):
        site.run("head -c 20M /dev/urandom >late; remuda put late late")
        process = site.start("exec remuda get name:late s3://lab/late")
        # The client runs in short steps, so it cannot end unnoticed.
        for _ in range(300):
            process.send_signal(signal.SIGSTOP)
            if "late" in site.run("rclone lsf :s3:lab").split():
                break
            process.send_signal(signal.SIGCONT)
            time.sleep(0.02)
        process.kill()
        assert process.wait(30) == -9
        site.run("rclone cat :s3:lab/late | cmp - late; remuda get name:late s3://lab/late")

    def test_errors_name_their_cause(self, site):
        site.refuses("s3://lab/absent", "no such object")
        site.set_keys("absent", ENDPOINT)
        site.refuses("s3://absent/a", "NoSuchBucket")
        site.set_keys("lab/locked", ENDPOINT, AWS_SECRET_ACCESS_KEY="planted-wrong")
        site.refuses("s3://lab/locked/a", "SignatureDoesNotMatch")
        site.run("mkdir l; echo >l/a; ln -s a l/b; remuda get $(remuda put l) s3://lab/l")
        assert "left out: l/b" in site.stderr
        site.run("echo >l/$'a\\r'; remuda get $(remuda put l) s3://lab/l2", fails=True)
        assert "control character" in site.stderr

    def test_an_export_makes_no_key_both_a_file_and_a_folder(self, site):
        site.run("mkdir -p k/in; echo >k/in/a; remuda put k k; remuda get name:k s3://lab/k")
        for line, words in [
            ("name:k s3://lab/k/in/a", "k/in/a is a file"),
            ("name:k/in/a s3://lab/k/in/a/b/c", "k/in/a is a file"),
            ("name:k/in/a s3://lab/k/in", "add a slash"),
        ]:
            site.run(f"remuda get --overwrite {line}", fails=True)
            assert words in site.stderr
        assert site.run("rclone lsf -R --files-only :s3:lab/k") == "in/a"

    def test_an_export_names_a_stream_without_its_middle(self, site):
        site.run("remuda submit --name long --wait -- sh -c 'head -c 17M /dev/zero >&2'")
        site.run("remuda get job:long s3://lab/long")
        assert "middle of 0/stderr is missing" in site.stderr

    def test_transfers_outlive_their_workers_and_their_client(self, site, until):
        site.run("head -c 700M /dev/urandom >large; rclone copy large :s3:lab")
        lines = {"import": "put s3://lab/large large", "export": "get name:large s3://lab/again"}
        for verb, line in lines.items():
            process = site.start(f"exec remuda {line}")
            kill_worker_in(site, until, verb)
            assert process.poll() is None
            process.kill()
            site.run(f"remuda {line}")
        site.run("rclone cat :s3:lab/again | cmp - large")
        assert site.run("remuda jobs | grep -c 'import s3://lab/large'") == "1"

        process = site.start("exec remuda get name:large s3://lab/cancelled")
        until(lambda: "export s3" in site.run("remuda jobs"))
        site.run("remuda cancel last")
        assert "cancelled" in process.communicate(timeout=100)[1]
        assert not json.loads(site.run("rclone backend list-multipart-uploads :s3:lab"))["lab"]

    def test_the_example_of_the_manual_survives_a_killed_worker(self, site, until):
        start_registry(site)
        site.run(
            "mkdir run; for n in $(seq 500); do seq $n >run/$n.txt; done; rclone copy run :s3:lab/run7"
        )
        page = (Path(__file__).parents[2] / "docs/guides/remote-data.md").read_text()
        script = re.search("```sh\n(.*?)```", page, re.S)[1]
        process = site.start(script.replace("debian:12", "127.0.0.1:5000/tools:1"))
        kill_worker_in(site, until, "count")
        said = process.communicate(timeout=300)
        assert process.returncode == 0, said
        counts = site.run("rclone copy :s3:lab/counts counts; cat counts/{0..499}/stdout")
        assert counts.split() == [str(it) for it in range(1, 501)]

    def test_a_backup_is_encrypted_and_restores_a_master(self, site):
        site.run("remuda cluster backup s3://lab/backup", fails=True)
        site.run("openssl rand -base64 32 >key; sed 's/$/\\r/' key >windows; seq 99 >wrong")
        # The backup gets more than one piece.
        site.run(
            "seq 500 | xargs -P 4 -I N remuda kv txn $(printf -- '--put N/%s=%016000d ' a 1 b 2 c 3)"
        )
        site.run("for n in 1 2; do remuda cluster backup s3://lab/backup --key key; done")
        assert site.run("rclone cat :s3:lab/backup | grep -ac planted || true") == "0"
        assert json.loads(site.run("rclone size --json :s3:lab/backup"))["bytes"] > 20 << 20
        restore = (
            "REMUDA_NODE_DATA=new REMUDA_NODE_LISTEN=tcp://127.0.0.1:7101 remuda cluster restore"
        )
        site.run(f"{restore} s3://lab/backup --key wrong", fails=True)
        assert "another key" in site.stderr
        site.run(f"{restore} s3://lab/backup --key windows; grep -rq planted-secret new")

    def test_a_backup_with_files_is_encrypted_and_refills_a_lost_block(self, site):
        place = "s3://lab/whole --key key"
        site.run("openssl rand -base64 32 >key; (echo rare-word; seq 4000000) >long")
        site.run(f"remuda put long long; remuda cluster backup --files {place}")
        assert "\n0 blocks" in site.run(f"remuda cluster backup --files --verify {place}")
        assert site.run("rclone cat :s3:lab/whole | grep -ac rare-word || true") == "0"
        site.run("grep -rl rare-word $REMUDA_CLUSTER/storage-* | xargs rm")
        site.run("remuda check --verify", fails=True)
        assert site.run(f"remuda cluster refill {place}").startswith("1 blocks")
        site.run("remuda cat name:long | cmp - long")

    def test_the_checksum_for_object_lock_has_a_valid_signature(self, site):
        def demand_checksum(request):
            body = request.rfile.read(int(request.headers.get("Content-Length", 0)))
            if request.command == "PUT" and "content-md5" not in request.headers["Authorization"]:
                return request.reply(400, b"<Error><Code>InvalidRequest</Code></Error>")
            server = http.client.HTTPConnection(ENDPOINT.removeprefix("http://"), timeout=60)
            server.request(request.command, request.path, body, dict(request.headers))
            reply = server.getresponse()
            headers = {name.title().replace("-", "_"): value for name, value in reply.getheaders()}
            return request.reply(reply.status, reply.read(), **headers)

        place = "s3://lab/dated --key key"
        site.run(f"""export AWS_ENDPOINT_URL={site.serve(demand_checksum, certificate=None)}
            openssl rand -base64 32 >key
            for n in 1 2 3; do
                echo $n >n; remuda put n n; remuda cluster backup --files --keep 2 {place}
            done""")
        assert site.run(f"remuda cluster read {place} --at 2 cat name:n") == "2"

    def test_a_worker_lends_its_own_keys_if_it_may(self, site):
        site.run("echo lent | rclone rcat :s3:lab/lent")
        with Site() as other:
            keys = " ".join(f"{name}={it}" for name, it in site.env.items() if name[:4] == "AWS_")
            other.start_closed(f"env {keys}", machine_credentials="true")
            assert other.task("--stdin s3://lab/lent -- sh -c 'cat; ! env | grep AWS'") == "lent"


@pytest.fixture
def site():
    with without_routes(), Site() as site:
        site.start_closed(slots=2, transfer_timeout_s=2)
        yield site


@pytest.mark.parametrize(
    ("flags", "to", "source"),
    [
        ("-f v2s2", "docker://127.0.0.1:5000/a", ""),
        ("-f oci --dest-compress-format zstd", "docker://127.0.0.1:5000/a", ""),
        ("--dest-compress-format zstd:chunked", "oci-archive:a.tar", "a.tar"),
        ("", "docker-archive:a.tar", "a.tar"),
    ],
)
def test_an_image_equals_what_umoci_unpacks(site, flags, to, source):
    start_registry(site)
    # umoci leaves out the end of this layer, on which the chunker of skopeo hangs.
    insert = ":" if "chunked" in flags else "umoci insert --image made:1 late /late"
    site.run(f"""skopeo copy docker-archive:tools.tar oci:made:1; seq 99999 >late
        {insert}; umoci unpack --image made:1 theirs
        skopeo copy {flags} oci:made:1 {to}; remuda get $(remuda put --image {source or to}) ours
        rm ours/.remuda-env; diff -r --no-dereference ours theirs/rootfs""")
    facts = "find {} -type f -printf '%P %m %Ts\\n' | sort"
    assert site.run(facts.format("ours")) == site.run(facts.format("theirs/rootfs"))
    site.refuses("--image docker://127.0.0.1:5000/tools:2", "no such image or tag")


def test_a_sif_has_its_variables(site):
    site.save("tools.tar", programs(), variables=["A=one two"])
    site.run("apptainer build tools.sif docker-archive:tools.tar; head -c 99999 tools.sif >cut.sif")
    assert site.task("--image tools.sif -- sh -c 'echo $A $0' '$(x) \"'") == 'one two $(x) "'
    site.refuses("--image cut.sif", "unsquashfs failed")


def test_a_silent_server_and_too_many_entries_are_refused(site):
    site.refuses(site.serve(lambda it: it.rfile.read(1)), "silent for 2s")
    folder = tarfile.TarInfo("a")
    folder.type = tarfile.DIRTYPE
    site.save("many.tar", gzip.compress(folder.tobuf() * 1001) * 1000)
    site.refuses("--image many.tar", "more than 1000000 entries")


def test_calls_and_their_own_calls_run_in_the_image(site):
    python, library = os.path.realpath(sys.executable), sysconfig.get_path("stdlib")
    modules = glob.glob(f"{library}/lib-dynload/*.so")
    sources = [
        it
        for it in glob.glob(f"{library}/**/*.py", recursive=True)
        if not re.search("/test/|-packages/", it)
    ]
    files = {it[1:]: Path(it).read_bytes() for it in [python, *modules, *sources]}
    files |= libraries(python, _native.__file__, *modules)
    site.save("python.tar", layer({**files, "bin/python3": link(python), "mark": b"inside"}))
    site.save("tools.tar", programs())
    with remuda.Client(site.cluster) as client:
        inside = client.options(image=site.folder / "python.tar", access=True)
        read = Path("/mark").read_text
        assert inside.submit(read).result() == "inside"
        assert isinstance(client.submit(read).exception(), FileNotFoundError)
        assert inside.submit(len, client.scatter(b"x" * 10**7)).result() == 10**7
        assert inside.submit(lambda: remuda.Client().submit(read).result()).result() == "inside"
        assert list(inside.map(abs, [-1, -2], name="named", resume=True)) == [1, 2]
        other = client.options(image=site.folder / "tools.tar")
        with pytest.raises(remuda.FunctionChanged, match="option image"):
            other.map(abs, [-1, -2], name="named", resume=True)
        assert "starts no Python" in str(other.submit(read).exception())
        assert [it.stdout for it in other.submit_command(["ls", "/bin/wc"])] == [b"/bin/wc\n"]


def test_a_conda_environment_with_pip_and_activation(client, cli, tmp_path):
    version = "{}.{}".format(*sys.version_info)
    lines = [
        "channels: [conda-forge]",
        "variables: {my_Mode: fast, B: file, path: none}",
        "dependencies:",
        f"- python={version}",
        "- libxml2",
        "- gdk-pixbuf",
        "- pip",
    ]
    file = tmp_path / "environment.yml"
    file.write_bytes("\r\n".join([*lines, "- pip:", "  - -r 'my list'"]).encode("utf-8-sig"))
    script = "pygmentize -V; head -2 $(which pygmentize); echo $XML_CATALOG_FILES $my_Mode $B; "
    # A script of the package writes this file at the installation.
    script += "cat $CONDA_PREFIX/lib/gdk-pixbuf-2.0/*/loaders.cache"
    inside = client.options(conda=file, env={"B": "job"})
    for release in ("2.17.2", "2.18.0"):
        (tmp_path / "my list").write_text(f"pygments=={release}")
        with pytest.warns(remuda.RemudaWarning, match="micromamba builds"):
            [output] = inside.submit_command(["sh", "-c", script])
        for words in (
            release,
            "/remuda/env/bin/python",
            "/remuda/env/etc/xml",
            "fast job",
            "/remuda/env/lib/gdk",
        ):
            assert words in output.stdout.decode()
    assert client.options(conda=file).submit(lambda: sys.prefix).result() == "/remuda/env"
    # The packages of conda take these from the system.
    glibc = [glob.glob(f"/lib/*/lib{it}.so.?")[0] for it in ("pthread", "dl", "util", "m", "rt")]
    files = ["/usr/bin/env", "/bin/bash", "/bin/sh", *glibc]
    for name, content in {
        **libraries(*files),
        **{it[1:]: Path(it).read_bytes() for it in files},
    }.items():
        (path := tmp_path / "root" / name).parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
        path.chmod(0o755)
    both = inside.options(image=tmp_path / "root")
    assert both.submit(lambda: (sys.prefix, os.listdir("/usr/bin"))).result() == (
        "/remuda/env",
        ["env"],
    )
    (tmp_path / "own").mkdir()
    (tmp_path / "own/pyproject.toml").write_text('project = {name = "own", version = "1"}')
    for text, words in [
        ("dependencies: [no-such-package]", "micromamba failed"),
        ("dependencies: [pip: [-e .]]", "later changes"),
        (f"dependencies: [python={version}, pip, pip: [./own]]", "later changes"),
    ]:
        file.write_text(f"{lines[0]}\n{text}")
        assert all(words in cli("submit", "--conda", file, "--", "true") for _ in range(2))
